-- purpose: find jobs that are running long after their timeout, although their lease is still renewed
-- params:  batch bigint, margin float8 (seconds beyond the timeout)
-- returns: id, lease_token, attempt, max_attempts, worker_id, queue name, job type name, seconds beyond the timeout,
--          headers (JSON), tenant name, correlation_id
-- moves:
-- locks:   none
-- index:   job_running
select id, lease_token, attempt, max_attempts, worker_id,
    (select name from pgbroker.queue where queue.id = job.queue_id),
    (select name from pgbroker.job_type where job_type.id = job.job_type_id),
    extract(epoch from pgbroker.clock() - started_at)::float8 - timeout_seconds,
    (select headers::text from pgbroker.job_payload where job_payload.job_id = job.id),
    (select name from pgbroker.tenant where tenant.id = job.tenant_id),
    (select correlation_id from pgbroker.job_payload where job_payload.job_id = job.id)
from pgbroker.job
where state = {{ job.running }}
  and started_at < pgbroker.clock() - (timeout_seconds + %(margin)s::float8) * interval '1 second'
order by id
limit %(batch)s::bigint
