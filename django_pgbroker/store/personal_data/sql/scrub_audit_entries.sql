-- purpose: replace audit entries with their scrubbed versions. Only the table's owner can do this.
-- params:  ids bigint[], entries text (a JSON object of rows by ID)
-- returns: nothing
-- moves:
-- locks:   the entries
-- index:   audit_entry_pkey
update pgbroker.audit_entry
set (actor, target, reason, before, after) = (
    select actor, target, reason, before, after
    from jsonb_populate_record(null::pgbroker.audit_entry, (select %(entries)s::text::jsonb) -> audit_entry.id::text)
)
where id = any (%(ids)s::bigint[])
