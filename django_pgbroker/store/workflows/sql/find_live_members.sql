-- purpose: the next jobs of a run group that wait or run
-- params:  group_id bigint, after bigint (an id), batch bigint
-- returns: id, ascending
-- moves:
-- locks:   none
-- index:   job_group
-- An array and two columns to order by: for "run_group_id = x order by id" the planner walks the primary key, where it
-- takes the group for a large part of the table.
select id
from pgbroker.job
where run_group_id is not null
  and run_group_id = any (array[%(group_id)s::bigint])
  and id > %(after)s::bigint
order by run_group_id, id
limit %(batch)s::bigint
