-- purpose: count the jobs of a run group that wait or run, by state, among a bounded number of them
-- params:  group_id bigint, most bigint (jobs looked at)
-- returns: state, count
-- moves:
-- locks:   none
-- index:   job_group
-- An array and two columns to order by: for "run_group_id = x order by id" the planner walks the primary key, where it
-- takes the group for a large part of the table.
select state, count(*)
from (
    select state
    from pgbroker.job
    where run_group_id is not null
      and run_group_id = any (array[%(group_id)s::bigint])
    order by run_group_id, id
    limit %(most)s::bigint
) as few
group by state
order by state
