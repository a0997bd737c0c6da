-- The columns that an action reads of each job it has locked.
id,
state,
(select name from pgbroker.queue where queue.id = queue_id) as queue,
(select name from pgbroker.tenant where tenant.id = tenant_id) as tenant,
(select name from pgbroker.job_type where job_type.id = job_type_id) as job_type,
priority
