-- purpose: hold the next dead letters of one group of errors that match a filter
-- params:  fingerprint bigint, after, until bigint (ids: behind the one, up to the other), batch bigint,
--          tried boolean, queue, job_type, tenant, error_class, error text, created_after, created_before,
--          finished_after, finished_before timestamptz (null: any; error is contained in the message, in whatever case)
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   the jobs' rows by id, waiting for a verb that has them; what no longer matches then is left out
-- index:   archived_job_dead_fingerprint
-- Pairs are compared and sorted by, which that index alone serves: the key would walk the dead letters of all groups.
-- No state is above dead; to ask for it alone is taken for a few rows, as long as nothing was analysed.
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
