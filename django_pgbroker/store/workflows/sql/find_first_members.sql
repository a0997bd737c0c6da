-- purpose: find the first live and finished members of a run group, for a graph
-- params:  group_id bigint, most bigint
-- returns: id, ascending
-- moves:
-- locks:   none
-- index:   job_group, archived_job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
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
