-- purpose: count the waiting jobs of a queue, up to a bound
-- params:  name text, most bigint
-- returns: the count
-- moves:
-- locks:   none
-- index:   job_claim, job_due, job_blocked, job_parked, queue_name_key
-- The caller's connection allows sequential scans. Each ORDER BY selects the partial index of its state instead.
with queue as materialized (
    select id from pgbroker.queue where name = %(name)s::text
)
select count(*)
from (
    (
        select from pgbroker.job where state = {{ job.pending }} and queue_id = (select id from queue)
        order by claim_order limit %(most)s::bigint
    )
    union all
    (
        select from pgbroker.job where state = {{ job.scheduled }} and queue_id = (select id from queue)
        order by available_at limit %(most)s::bigint
    )
    union all
    (
        select from pgbroker.job where state = {{ job.blocked }} and queue_id = (select id from queue)
        order by id limit %(most)s::bigint
    )
    union all
    (
        select from pgbroker.job where state = {{ job.parked }} and queue_id = (select id from queue)
        order by parked_on limit %(most)s::bigint
    )
    limit %(most)s::bigint
) as waiting
