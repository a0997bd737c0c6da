-- purpose: hold members of a run group that have not begun, to cancel them
-- params:  group_id bigint; batch int
-- returns: id
-- moves:
-- locks:   job rows by id, skipping those that others hold
-- index:   job_group
-- An array and two columns to order by: otherwise the planner may walk the primary key.
select id
from pgbroker.job
where run_group_id = any (array[%(group_id)s::bigint])
  and run_group_id is not null
  and state <> {{ job.running }}
order by run_group_id, id
limit %(batch)s::int
for update skip locked
