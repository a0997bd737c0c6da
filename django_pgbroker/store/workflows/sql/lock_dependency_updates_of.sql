-- purpose: lock the dependency updates of the given jobs and run groups
-- params:  job_ids bigint[], group_ids bigint[], batch bigint
-- returns: id, job_id, run_group_id, told_to
-- moves:
-- locks:   the updates by id, skipping locked rows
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
