-- purpose: lock the next finished jobs that match a filter
-- params:  after, until bigint (after < id <= until), batch bigint, states smallint[], tried boolean, queue, job_type,
--          tenant, error_class, error text, created_after, created_before, finished_after, finished_before timestamptz
--          (null: any; error is a case-insensitive substring of the message)
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   the jobs' rows by id, waiting for other actions; jobs that no longer match after the wait are left out
-- index:   archived_job_pkey
select {{ matched_columns }}
from pgbroker.archived_job
where id > %(after)s::bigint
  and id <= %(until)s::bigint
  and state = any (%(states)s::smallint[])
  and {{ archived_job_filter }}
order by id
limit %(batch)s::bigint
for update
