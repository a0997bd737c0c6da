-- purpose: mark the overdue edges of finished jobs as failed, so that they aren't found again; a redrive reopens them
-- params:  ids bigint[], reason text
-- returns: id
-- moves:
-- locks:   the edges, which the caller has locked
-- index:   job_dependency_pkey, job_pkey
-- The caller has checked "not satisfied and failed_at is null". Here, it would let the planner scan the index of all
-- deadlines.
update pgbroker.job_dependency as edge
set failed_at = pgbroker.clock(), reason = %(reason)s::text
where id = any (%(ids)s::bigint[])
  and deadline_at <= pgbroker.clock()
  and not exists (select from pgbroker.job where job.id = edge.job_id offset 0)
returning id
