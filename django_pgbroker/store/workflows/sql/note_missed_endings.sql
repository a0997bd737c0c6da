-- purpose: have those told of an ending who wait for something that has ended, or is nowhere, and that nobody tells of
-- params:  ids bigint[] (of blocked jobs), again boolean (though somebody is telling of it already)
-- returns: the number of notices written
-- moves:
-- locks:
-- index:   job_dependency_child
-- 'offset 0' keeps the planner from reading a whole table once for all of them.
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
