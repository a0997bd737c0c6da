-- purpose: read the unsatisfied parents of jobs, and their states
-- params:  ids bigint[]
-- returns: job_id, parent_job_id, parent_group_id, callback, parent_state, parent_type (name), group_name, group_state
--          (a state is null if the parent doesn't exist)
-- moves:
-- locks:
-- index:   job_dependency_child
select
    edge.job_id, edge.depends_on_job_id, edge.depends_on_group_id, edge.callback, parent.state, parent.job_type,
    parent_group.name, parent_group.state
from pgbroker.job_dependency as edge
left join lateral (
    select state, (select name from pgbroker.job_type where job_type.id = job_type_id) as job_type
    from (
        select state, job_type_id from pgbroker.job where job.id = edge.depends_on_job_id
        union all
        select state, job_type_id from pgbroker.archived_job where archived_job.id = edge.depends_on_job_id
    ) as either
    offset 0
) as parent on true
left join lateral (
    select name, state from pgbroker.run_group where run_group.id = edge.depends_on_group_id
    offset 0
) as parent_group on true
where edge.job_id = any (%(ids)s::bigint[])
  and not edge.satisfied
  and num_nonnulls(edge.depends_on_job_id, edge.depends_on_group_id) = 1
