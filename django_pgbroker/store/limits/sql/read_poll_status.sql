-- purpose: read the data that a worker needs to plan its next poll of a queue, after a claim in the same transaction
-- params:  queue_id bigint
-- returns: whether the queue is fair, how many jobs the claim handed over, the seconds until a token is due for one of the
--          queue's jobs (or null), and an array from admit_jobs: how many jobs were parked, how many need a free slot,
--          and the job types of the parked ones; the seconds that the claim took
-- moves:
-- locks:   none
-- index:   limit_key_due
select
    (select is_fair from pgbroker.queue where id = %(queue_id)s::bigint),
    cardinality({{ passed('pgbroker.limited_jobs', bigint[]) }}),
    (
        select date_part('epoch', wake_at - pgbroker.clock())
        from pgbroker.limit_key
        where wake_queue_id = %(queue_id)s::bigint and wake_at is not null
        order by wake_at
        limit 1
    ),
    {{ passed('pgbroker.not_admitted', bigint[]) }},
    coalesce(({{ passed('pgbroker.claim_seconds', float8[]) }})[1], 0)
