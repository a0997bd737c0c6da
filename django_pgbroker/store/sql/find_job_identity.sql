-- purpose: read the log fields of a live job, for an event that has only its ID
-- params:  id bigint
-- returns: one JobIdentity; no row if the job has finished
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey
select id,
    (select name from pgbroker.job_type where job_type.id = job.job_type_id),
    (select name from pgbroker.queue where queue.id = job.queue_id),
    (select name from pgbroker.tenant where tenant.id = job.tenant_id),
    attempt, worker_id,
    (select correlation_id from pgbroker.job_payload where job_payload.job_id = job.id)
from pgbroker.job
where id = %(id)s::bigint
