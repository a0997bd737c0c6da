-- purpose: count the jobs of each type and payload version above 1 at the head of each queue, for the doctor
-- params:  batch bigint (pending rows scanned in each queue)
-- returns: job_type name, version, count
-- moves:
-- locks:   none
-- index:   job_claim
select (select name from pgbroker.job_type where job_type.id = head.job_type_id), head.version, count(*)
from pgbroker.queue
cross join lateral (
    select job_type_id, (select version from pgbroker.job_payload where job_id = job.id) as version
    from pgbroker.job
    where queue_id = queue.id and state = {{ job.pending }}
    order by claim_order, id
    limit %(batch)s::bigint
) as head
where head.version > 1
group by head.job_type_id, head.version
