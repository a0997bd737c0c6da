-- This database's folder in PAYLOAD_STORAGE. A copy made from a template or a dump has other OIDs, so it doesn't delete the
-- files of the original.
concat(
    'pgbroker/',
    (select to_hex(key_salt) from pgbroker.installation where id = 1),
    to_hex('pgbroker.installation'::regclass::oid::bigint),
    (select to_hex(oid::bigint) from pg_database where datname = current_database())
)
