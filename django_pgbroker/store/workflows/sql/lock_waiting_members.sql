-- purpose: lock the waiting members of a run group, to cancel them
-- params:  group_id bigint; batch int
-- returns: id
-- moves:
-- locks:   job rows by id, skipping locked rows
-- index:   job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
select id
from pgbroker.job
where run_group_id = any (array[%(group_id)s::bigint])
  and run_group_id is not null
  and state <> {{ job.running }}
order by run_group_id, id
limit %(batch)s::int
for update skip locked
