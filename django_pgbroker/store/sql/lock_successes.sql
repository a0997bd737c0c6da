-- purpose: lock completed jobs of types with keep="failures", and pass them to omit_history
-- params:  ids bigint[] (sorted, unique), tokens bigint[] (by the same position), job_type_ids bigint[]
-- returns: nothing
-- moves:
-- locks:   job rows by id, skipping locked rows
-- index:   job_pkey
with locked as materialized (
    select id, created_at, run_group_id is null and cancel_requested_at is null and job_type_id = any (%(job_type_ids)s::bigint[]) as is_plain
    from pgbroker.job
    where {{ is_claim_held }}
    order by id
    for update skip locked
)
select set_config('pgbroker.successes', coalesce(array_agg(id), '{}')::text, true)
    || set_config('pgbroker.successes_since', array[min(created_at)]::text, true) is null
from locked
where is_plain
