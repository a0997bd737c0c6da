-- purpose: read the last reported progress of a job, live or finished, in one snapshot
-- params:  id bigint
-- returns: done, total, stage; no row if there is no progress
-- moves:
-- locks:   none
-- index:   job_progress_pkey, archived_job_pkey
select (progress ->> 'done')::float8, (progress ->> 'total')::float8, progress ->> 'stage'
from pgbroker.archived_job
where id = %(id)s::bigint and progress is not null
union all
select done, total, stage
from pgbroker.job_progress
where job_id = %(id)s::bigint
