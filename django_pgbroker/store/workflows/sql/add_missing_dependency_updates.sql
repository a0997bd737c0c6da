-- purpose: add dependency updates for the finished or missing parents of blocked jobs
-- params:  ids bigint[] (blocked jobs), again boolean (add one even if the parent already has one)
-- returns: the number of updates added
-- moves:
-- locks:
-- index:   job_dependency_child
-- "offset 0" makes the planner look up each row instead of scanning a whole table.
with edge as materialized (
    select distinct depends_on_job_id, depends_on_group_id, callback
    from pgbroker.job_dependency
    where job_id = any (%(ids)s::bigint[]) and not satisfied and failed_at is null
),
told as (
    insert into pgbroker.parent_ending (job_id, run_group_id)
    select distinct depends_on_job_id, depends_on_group_id
    from edge
    where (
        depends_on_job_id is not null
        and not exists (select from pgbroker.job where job.id = edge.depends_on_job_id
            offset 0
        )
        and (
            %(again)s::boolean
            or not exists (select from pgbroker.parent_ending where job_id = edge.depends_on_job_id
            offset 0
        )
        )
    ) or (
        depends_on_group_id is not null
        and (
            %(again)s::boolean
            or not exists (select from pgbroker.parent_ending where run_group_id = edge.depends_on_group_id
            offset 0
        )
        )
        and not exists (
            select from pgbroker.run_group
            where run_group.id = edge.depends_on_group_id
              and case when callback is not distinct from {{ callback.ended }} then ended_at is null else state = {{ group.open }} end
            offset 0
        )
    )
    returning 1
)
select count(*) from told
