-- The usage of the rows of limit_key that match the condition $1. A key whose limit was removed has endless room.
-- kind is 0 for a sequence. room is the number of free slots or tokens, and burst the most that one job has to wait for.
-- A bucket holds 20 ms of tokens beyond its burst, so that a late poll loses none, and the period is 20 ms longer to pay
-- for them. abs() keeps a clock that was set back from freezing the bucket.
select
    limit_key.id, coalesce(job_limit.kind, 0) as kind, job_limit.scope, job_limit.target_id, running.job_ids,
    bucket.rate, coalesce(job_limit.burst, 1) as burst, next_cost, wake_at, wake_queue_id,
    case
        when limit_id is null then 1 - cardinality(running.job_ids)
        when job_limit.kind = {{ limit.concurrency }} then job_limit.maximum - cardinality(running.job_ids)
        when job_limit.kind = {{ limit.rate }} then least(
            job_limit.burst + bucket.rate * 0.02,
            tokens + bucket.rate * abs(date_part('epoch', pgbroker.clock() - used_at))
        )
        else 'infinity'
    end::float8 as room,
    limit_id is null as is_sequence,
    case when limit_id is null then {{ sequence_head(limit_key.id) }} end as head_id,
    used_at
from pgbroker.limit_key
left join lateral (select * from pgbroker.job_limit where job_limit.id = limit_id offset 0) as job_limit on true
cross join lateral (select job_limit.maximum / (job_limit.per_seconds + 0.02) as rate) as bucket
cross join lateral (
    select array(
        select job.id from pgbroker.job where job.id = any (limit_key.job_ids) and lease_token is not null
    ) as job_ids
    offset 0
) as running
where $1
