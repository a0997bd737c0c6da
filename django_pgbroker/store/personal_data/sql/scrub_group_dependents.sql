-- purpose: remove the copies of run groups' names and reasons from the jobs that waited for them
-- params:  ids bigint[]
-- returns: nothing
-- moves:
-- locks:   the failed edges and their cancelled jobs
-- index:   job_dependency_group, archived_job_pkey
with edge as (
    update pgbroker.job_dependency
    set reason = '[erased]'
    where depends_on_group_id = any (%(ids)s::bigint[]) and depends_on_group_id is not null and reason <> '[erased]'
    returning job_id
)
update pgbroker.archived_job
set reason = '[erased]'
where id = any (array(select job_id from edge)) and state = {{ job.cancelled }}
