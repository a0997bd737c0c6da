-- purpose: count a run group's unfinished jobs by state, among a bounded number of them
-- params:  group_id bigint, most bigint (jobs scanned)
-- returns: state, count
-- moves:
-- locks:   none
-- index:   job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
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
