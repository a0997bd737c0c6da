-- purpose: quarantine all names of a job type if one of them is quarantined
-- params:  names text[]
-- returns: nothing
-- moves:
-- locks:   the types' rows by name, like an operator's action, and only if one is quarantined
-- index:   job_type_name_key
with locked as materialized (
    select id, quarantined_at, quarantined_by, quarantine_reason
    from pgbroker.job_type
    where name = any (%(names)s::text[])
      and exists (select from pgbroker.job_type where name = any (%(names)s::text[]) and quarantined_at is not null)
    order by name collate "C"
    for no key update
)
update pgbroker.job_type
set (quarantined_at, quarantined_by, quarantine_reason) = (
    select quarantined_at, quarantined_by, quarantine_reason from locked order by quarantined_at limit 1
)
where id in (select id from locked where quarantined_at is null)
