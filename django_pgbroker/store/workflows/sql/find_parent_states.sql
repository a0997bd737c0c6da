-- purpose: read the states of live or finished parent jobs
-- params:  ids bigint[]
-- returns: id, state (null: it doesn't exist), culprit_id (of a finished job), job_type (name)
-- moves:
-- locks:
-- index:   job_pkey, archived_job_pkey
-- One statement, so that a job that moves between the tables is seen in exactly one of them.
select
    parent.id,
    coalesce(done.state, live.state),
    done.culprit_id,
    (select name from pgbroker.job_type where job_type.id = coalesce(done.job_type_id, live.job_type_id)) as job_type
from unnest(%(ids)s::bigint[]) as parent (id)
left join lateral (
    select state, job_type_id
    from pgbroker.job
    where job.id = parent.id
    offset 0
) as live on true
left join lateral (
    select state, job_type_id, culprit_id
    from pgbroker.archived_job
    where archived_job.id = parent.id
    offset 0
) as done on true
