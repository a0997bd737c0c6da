-- purpose: find the unfinished jobs of a type that have an older version of its arguments, newest first
-- params:  names text[] (the job type's name and aliases), version int
-- returns: id, tenant (name), the seconds since it was enqueued
-- moves:
-- locks:   none
-- index:   job_payload_pkey
-- This scans the job table. It only runs at a deploy, for a job type that has both an upcaster and a unique or debounce key.
select id, (select name from pgbroker.tenant where tenant.id = job.tenant_id), date_part('epoch', pgbroker.clock() - created_at)
from pgbroker.job
where job_type_id = any (array(select id from pgbroker.job_type where name = any (%(names)s::text[])))
  and {{ payload_version }} < %(version)s::int
order by id desc
