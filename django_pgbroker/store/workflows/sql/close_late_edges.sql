-- purpose: take edges whose jobs have ended out of those that are overdue; a redrive opens them again
-- params:  ids bigint[], reason text
-- returns: id
-- moves:
-- locks:   the edges, which the caller holds
-- index:   job_dependency_pkey, job_pkey
-- 'not satisfied and failed_at is null' would lure the planner into the index of all deadlines: the caller has seen to both.
update pgbroker.job_dependency as edge
set failed_at = pgbroker.clock(), reason = %(reason)s::text
where id = any (%(ids)s::bigint[])
  and deadline_at <= pgbroker.clock()
  and not exists (select from pgbroker.job where job.id = edge.job_id offset 0)
returning id
