-- purpose: lock the next dependency updates, oldest first
-- params:  after bigint (the ID to start after), batch bigint
-- returns: id, job_id, run_group_id, told_to
-- moves:
-- locks:   the updates by id, skipping locked rows
-- index:   parent_ending_pkey
select id, job_id, run_group_id, told_to
from pgbroker.parent_ending
where id > %(after)s::bigint
order by id
limit %(batch)s::bigint
for update skip locked
