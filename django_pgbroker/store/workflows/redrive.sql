-- The SQL for redrive.py: lock and check the parents of jobs that are being redriven, in the action's transaction.


-- name: lock_parent_groups
-- purpose: keep the states of run groups from changing while their dependents are redriven
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   group rows by id, shared, waiting for an aggregation
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for share;


-- name: lock_parent_jobs
-- purpose: keep live jobs from finishing, for example while their dependents are redriven
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   job rows by id, shared, waiting for an acknowledgement
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for key share;
