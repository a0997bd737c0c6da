-- purpose: list the next unfinished jobs of a run group
-- params:  group_id bigint, after bigint (an id), batch bigint
-- returns: id, ascending
-- moves:
-- locks:   none
-- index:   job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
select id
from pgbroker.job
where run_group_id is not null
  and run_group_id = any (array[%(group_id)s::bigint])
  and id > %(after)s::bigint
order by run_group_id, id
limit %(batch)s::bigint
