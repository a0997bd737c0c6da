-- purpose: read the states and names of live or finished jobs
-- params:  ids bigint[]
-- returns: id, state, job_type (name), name (within its group, or null), key (or null), run_group_id (or null); no row
--          for a job that doesn't exist
-- moves:
-- locks:   none
-- index:   job_pkey, archived_job_pkey, job_name_job
select
    wanted.id,
    coalesce(live.state, archived.state),
    (select job_type.name from pgbroker.job_type where job_type.id = coalesce(live.job_type_id, archived.job_type_id)),
    (
        select job_name.name
        from pgbroker.job_name
        where job_name.job_id = wanted.id and job_name.run_group_id is not null
        limit 1
    ),
    (
        select job_name.name
        from pgbroker.job_name
        where job_name.job_id = wanted.id and job_name.run_group_id is null
        limit 1
    ),
    coalesce(live.run_group_id, archived.run_group_id)
from unnest(%(ids)s::bigint[]) as wanted (id)
left join lateral (
    select state, job_type_id, run_group_id
    from pgbroker.job
    where job.id = wanted.id
    offset 0
) as live on true
left join lateral (
    select state, job_type_id, run_group_id
    from pgbroker.archived_job
    where archived_job.id = wanted.id and live.state is null
    limit 1
) as archived on true
where coalesce(live.state, archived.state) is not null
