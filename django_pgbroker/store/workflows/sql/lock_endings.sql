-- purpose: take up what ended and has dependants to be told, oldest first
-- params:  after bigint (look behind this id), batch bigint
-- returns: id, job_id, run_group_id, told_to
-- moves:
-- locks:   the notices by id, skipping those that another settler has
-- index:   parent_ending_pkey
select id, job_id, run_group_id, told_to
from pgbroker.parent_ending
where id > %(after)s::bigint
order by id
limit %(batch)s::bigint
for update skip locked
