-- This database's folder in PAYLOAD_STORAGE. A copy made from a template or a dump has other OIDs, so it never deletes the
-- files of the original.
(
    select 'pgbroker/' || to_hex(key_salt) || to_hex('pgbroker.installation'::regclass::oid::bigint)
        || (select to_hex(oid::bigint) from pg_database where datname = current_database())
    from pgbroker.installation
    where id = 1
)
