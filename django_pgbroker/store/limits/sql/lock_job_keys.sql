-- purpose: lock the keys of the jobs that a claim has handed over, and create the missing ones
-- params:
-- returns: how many keys another transaction has locked
-- moves:
-- locks:   rows of limit_key, skipping locked rows; up to 16 advisory locks, never waited for
-- index:   limit_key_pkey
-- An insert would wait for a concurrent insert of the same key, so it needs one of the advisory locks. Usage is read by the
-- next statement, because this one's snapshot is older than its locks.
with needed as materialized (
    {{ job_keys({{ passed('pgbroker.limited_jobs', bigint[]) }}) }}
),
wanted as materialized (
    select distinct key_id, limit_id, tenant_id, key from needed
),
locked as materialized (
    select id
    from pgbroker.limit_key
    where id = any (array(select key_id from wanted))
    for no key update skip locked
),
created as (
    insert into pgbroker.limit_key (id, limit_id, tenant_id, key)
    select key_id, limit_id, tenant_id, left(key, 200)
    from wanted
    where case when key_id not in (select id from locked) and (select id from pgbroker.limit_key where id = key_id) is null then
        pg_try_advisory_xact_lock(hashtext('pgbroker.limit_key'), (key_id & 15)::int)
    end
    on conflict (id) do nothing
    returning id
)
select (select count(*) from wanted) - (select count(*) from locked) - (select count(*) from created)
from (
    select
        set_config('pgbroker.needed_by', coalesce(array_agg(job_id), '{}')::text, true),
        set_config('pgbroker.needed_keys', coalesce(array_agg(key_id), '{}')::text, true),
        set_config('pgbroker.needed_costs', coalesce(array_agg(cost), '{}')::text, true),
        set_config('pgbroker.held_keys', array(select id from locked union all select id from created)::text, true)
    from (select job_id, key_id, cost from needed order by position offset 0) as ordered
) as handed_over
