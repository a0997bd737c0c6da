-- purpose: read the limits and the sequence that apply to one job, with the usage of its keys
-- params:  id bigint, most_parked int
-- returns: whether the job is parked on the key, limit_id, key, tenant, running, room, the tokens that the job needs,
--          tokens per second, the parked jobs ahead of it, and for a sequence the job that it waits for
-- moves:
-- locks:   none
-- index:   job_pkey, job_parked, job_sequence
-- The usage is null if no worker has needed the key yet.
select
    coalesce(own.parked_on = job_key.key_id, false), job_key.limit_id, left(job_key.key, 200),
    (select name from pgbroker.tenant where tenant.id = job_key.tenant_id),
    coalesce(cardinality(usage.job_ids), 0), usage.room, least(job_key.cost, usage.burst), usage.rate,
    (
        select count(*) from (
            select from pgbroker.job
            where state = {{ job.parked }} and parked_on = job_key.key_id and (claim_order, id) < (own.claim_order, own.id)
            order by claim_order limit %(most_parked)s::int + 1
        ) as ahead
    ),
    case when job_key.limit_id is null then coalesce(nullif(usage.head_id, own.id), nullif(usage.job_ids[1], own.id)) end
from (
    {{ job_keys(array[%(id)s::bigint]) }}
    offset 0
) as job_key
cross join lateral (
    select id, parked_on, claim_order from pgbroker.job where id = job_key.job_id offset 0
) as own
left join lateral (
    {{ key_usage(limit_key.id = job_key.key_id) }}
    offset 0
) as usage on true
order by job_key.limit_id
