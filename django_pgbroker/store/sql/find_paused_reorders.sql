-- purpose: find the reorder jobs that wait in a paused queue
-- params:  job_type text
-- returns: id, the name of the queue to reorder
-- moves:
-- locks:   none
-- index:   job_claim, job_payload_pkey
select waiting.id, (select arguments ->> 'queue' from pgbroker.job_payload where job_id = waiting.id)
from pgbroker.queue
cross join lateral (
    select id, job_type_id
    from pgbroker.job
    where queue_id = queue.id and state = {{ job.pending }} and claim_order <= {{ front_of_queue }}
    order by claim_order, id
    limit 100
) as waiting
where queue.paused_at is not null
  and waiting.job_type_id = (select id from pgbroker.job_type where name = %(job_type)s::text)
