-- purpose: move the progress of a job that has just completed to its archived row
-- params:  id bigint
-- returns: nothing
-- moves:
-- locks:   the job's progress row and its archived row
-- index:   job_progress_pkey, archived_job_pkey
with progress as (
    delete from pgbroker.job_progress where job_id = %(id)s::bigint returning job_id, done, total, stage
)
update pgbroker.archived_job
set progress = (select {{ archived_progress({{ job.completed }}) }} from progress)
where id = (select job_id from progress)
  and state = {{ job.completed }}
  and finished_at > pgbroker.clock() - interval '24 hours'
  and finished_at <= pgbroker.clock()
