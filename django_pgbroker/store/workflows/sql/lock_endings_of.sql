-- purpose: take up the endings of some jobs and groups
-- params:  job_ids bigint[], group_ids bigint[], batch bigint
-- returns: id, job_id, run_group_id, told_to
-- moves:
-- locks:   the notices by id, skipping those that another settler has
-- index:   parent_ending_job, parent_ending_group
select id, job_id, run_group_id, told_to
from pgbroker.parent_ending
where id = any (array(
    select id from pgbroker.parent_ending where job_id = any (%(job_ids)s::bigint[]) and job_id is not null
    union all
    select id
    from pgbroker.parent_ending
    where run_group_id = any (%(group_ids)s::bigint[]) and run_group_id is not null
))
order by id
limit %(batch)s::bigint
for update skip locked
