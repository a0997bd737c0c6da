-- The SQL for redrive.py: lock and check the parents of jobs that are being redriven, in the action's transaction.


-- name: lock_parent_groups
-- purpose: keep the states of run groups from changing while their dependents are redriven
-- params:  ids bigint[]
-- returns: id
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
-- locks:   job rows by id, shared, waiting for an acknowledgement
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for key share;


-- name: lock_restorable_jobs
-- purpose: lock the given jobs that a redrive of their parent would restore
-- params:  ids bigint[]
-- returns: id, queue (name), tenant (name)
-- locks:   archived rows by id, waiting for a transaction that is restoring them
-- index:   archived_job_pkey, job_dependency_child
select
    id, (select name from pgbroker.queue where queue.id = queue_id),
    (select name from pgbroker.tenant where tenant.id = tenant_id)
from pgbroker.archived_job
where state = {{ job.cancelled }}
  and id = any (array(
      select job_id
      from pgbroker.job_dependency
      where job_id = any (%(ids)s::bigint[])
        and failed_at is not null
        and num_nonnulls(depends_on_job_id, depends_on_group_id) = 1
        and on_failure = {{ on_failure.cancel }}
        and coalesce(deadline_at > pgbroker.clock(), true)
  ))
order by id
for update;


-- name: forget_failed_edges
-- purpose: make the edges of cancelled jobs like those of jobs that an operator cancelled, which nothing restores
-- params:  ids bigint[] (jobs)
-- locks:   the edges; the caller has locked their jobs
-- index:   job_dependency_child
update pgbroker.job_dependency
set failed_at = null, reason = null
where job_id = any (%(ids)s::bigint[])
  and failed_at is not null
  and num_nonnulls(depends_on_job_id, depends_on_group_id) = 1
  and on_failure = {{ on_failure.cancel }}
  and coalesce(deadline_at > pgbroker.clock(), true);
