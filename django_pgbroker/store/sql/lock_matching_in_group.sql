-- purpose: lock the next dead letters of one error group that match a filter
-- params:  fingerprint bigint, after, until bigint (after < id <= until), batch bigint, tried boolean, queue, job_type,
--          tenant, error_class, error text, created_after, created_before, finished_after, finished_before timestamptz
--          (null: any; error is a case-insensitive substring of the message)
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   the jobs' rows by id, waiting for other actions; jobs that no longer match after the wait are left out
-- index:   archived_job_dead_fingerprint
-- The conditions on state and fingerprint select the index, as in find_group_window.
select {{ matched_columns }}
from pgbroker.archived_job
where state >= {{ job.dead }}
  and fingerprint is not null
  and (fingerprint, id) > (%(fingerprint)s::bigint, %(after)s::bigint)
  and (fingerprint, id) <= (%(fingerprint)s::bigint, %(until)s::bigint)
  and {{ archived_job_filter }}
order by fingerprint, id
limit %(batch)s::bigint
for update
