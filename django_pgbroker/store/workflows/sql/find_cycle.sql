-- purpose: find a target that already depends, directly or indirectly, on this job or its run group
-- params:  job_id bigint (null: the job is new), group_id bigint (its run group, or null); target_job_ids bigint[],
--          target_group_ids bigint[]
-- returns: job_id or run_group_id of one such target, whether it is the job itself or a group that contains it; or no
--          row
-- moves:
-- locks:   none; the caller has the tenant's lock
-- index:   job_dependency_parent, job_dependency_group, job_pkey, archived_job_pkey, run_group_pkey
-- An archived job with an unsatisfied edge counts too, because it can be restored, and its group with it.
with recursive own as (
    select %(job_id)s::bigint as job_id, null::bigint as run_group_id
    where %(job_id)s::bigint is not null
    union
    select null, %(group_id)s::bigint
    where %(group_id)s::bigint is not null
    union
    select null, around.parent_id
    from own
    cross join lateral (
        select parent_id
        from pgbroker.run_group
        where run_group.id = own.run_group_id
        offset 0
    ) as around
    where around.parent_id is not null
),
-- Follow the edges backward, from parents to their dependents.
waiting as (
    select job_id, run_group_id, true as is_own
    from own
    union
    select next.job_id, next.run_group_id, false
    from waiting
    cross join lateral (
        select edge.job_id, null::bigint as run_group_id
        from pgbroker.job_dependency as edge
        where edge.depends_on_job_id = waiting.job_id and edge.depends_on_job_id is not null and not edge.satisfied
        union all
        select edge.job_id, null
        from pgbroker.job_dependency as edge
        where edge.depends_on_group_id = waiting.run_group_id
          and edge.depends_on_group_id is not null
          and not edge.satisfied
        union all
        select null, run_group_id from pgbroker.job where job.id = waiting.job_id
        union all
        select null, run_group_id from pgbroker.archived_job where archived_job.id = waiting.job_id
        union all
        select null, parent_id from pgbroker.run_group where run_group.id = waiting.run_group_id
        offset 0
    ) as next
    where next.job_id is not null or next.run_group_id is not null
)
select job_id, run_group_id, is_own
from waiting
where job_id = any (%(target_job_ids)s::bigint[]) or run_group_id = any (%(target_group_ids)s::bigint[])
order by is_own desc
limit 1
