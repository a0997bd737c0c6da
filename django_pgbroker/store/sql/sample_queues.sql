-- purpose: write bounded counts and the oldest pending time of the queues whose sample is old
-- params:  batch bigint (queues), bound bigint (rows counted per state), head bigint (rows scanned for the age),
--          max_age_seconds float8 (samples younger than this are skipped)
-- returns: nothing; the row count is the number of queues sampled
-- moves:
-- locks:   queue rows by id, after counting, skipping locked rows
-- index:   job_claim, job_due, job_running, job_blocked, job_parked
with stale as materialized (
    select id
    from pgbroker.queue
    where sampled_at is null
       or sampled_at <= (select pgbroker.clock()) - %(max_age_seconds)s::float8 * interval '1 second'
    order by id
    limit %(batch)s::bigint
),
{{ queue_samples }},
free as materialized (
    select id
    from pgbroker.queue
    where id = any (array(select id from sample))
    order by id
    for no key update skip locked
)
update pgbroker.queue as queue
set sampled_at = pgbroker.clock(),
    pending_count = sample.pending,
    scheduled_count = sample.scheduled,
    blocked_count = sample.blocked,
    parked_count = sample.parked,
    running_count = sample.running,
    oldest_pending_at = sample.oldest
from sample
where queue.id = sample.id and queue.id = any (array(select id from free))
