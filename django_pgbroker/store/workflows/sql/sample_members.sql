-- purpose: read the first, last and dead members of run groups, for the admin's dependency graph
-- params:  group_ids bigint[], per_end bigint (rows from each end of a group in each table), most bigint (in total)
-- returns: id, state, job_type (its name), name (in its group, else its key, or null), run_group_id
-- moves:
-- locks:   none
-- index:   job_group, archived_job_group, archived_job_dead_group, job_name_job
-- The array and the two sort columns keep the planner off the primary key, as in find_first_members. A plain
-- UNION would bring it back, because it prefers input that is sorted by ID.
select
    member.id,
    member.state,
    (select name from pgbroker.job_type where job_type.id = member.job_type_id),
    (select name from pgbroker.job_name where job_name.job_id = member.id order by run_group_id is null limit 1),
    wanted.id
from unnest(%(group_ids)s::bigint[]) as wanted (id)
cross join lateral (
    select distinct id, state, job_type_id
    from (
        (
            select id, state, job_type_id
            from pgbroker.job
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id, id
            limit %(per_end)s::bigint
        )
        union all
        (
            select id, state, job_type_id
            from pgbroker.job
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id desc, id desc
            limit %(per_end)s::bigint
        )
        union all
        (
            select id, state, job_type_id
            from pgbroker.archived_job
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id, id
            limit %(per_end)s::bigint
        )
        union all
        (
            select id, state, job_type_id
            from pgbroker.archived_job
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id desc, id desc
            limit %(per_end)s::bigint
        )
        union all
        (
            select id, state, job_type_id
            from pgbroker.archived_job_dead
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id, id
            limit %(per_end)s::bigint
        )
    ) as ends
) as member
limit %(most)s::bigint
