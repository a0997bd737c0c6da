-- purpose: the members of a run group that come first, live and finished, for a drawing
-- params:  group_id bigint, most bigint
-- returns: id, ascending
-- moves:
-- locks:   none
-- index:   job_group, archived_job_group
-- An array and two columns to order by: for "run_group_id = x order by id" the planner walks the primary key, where it
-- takes the group for a large part of the table.
select id
from (
    (
        select id
        from pgbroker.job
        where run_group_id is not null
          and run_group_id = any (array[%(group_id)s::bigint])
        order by run_group_id, id
        limit %(most)s::bigint
    )
    union all
    (
        select id
        from pgbroker.archived_job
        where run_group_id is not null
          and run_group_id = any (array[%(group_id)s::bigint])
        order by run_group_id, id
        limit %(most)s::bigint
    )
) as member
order by id
limit %(most)s::bigint
