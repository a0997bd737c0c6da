-- purpose: find edges whose deadline has passed, the longest overdue first
-- params:  batch bigint
-- returns: id, child, on_failure, reason, signal, wanted, parent_job_id, parent_group_id
-- moves:
-- locks:
-- index:   job_dependency_deadline
-- An edge whose parent has a pending dependency update is left to that update, because the parent may have completed in
-- time.
-- An edge whose signal was sent in time is left to the signal sweeper.
select id, job_id, on_failure, reason, signal, wanted::text, depends_on_job_id, depends_on_group_id
from pgbroker.job_dependency as edge
where deadline_at is not null
  and not satisfied
  and failed_at is null
  and deadline_at <= (select pgbroker.clock())
  and not exists (select from pgbroker.parent_ending where job_id = edge.depends_on_job_id offset 0)
  and not exists (select from pgbroker.parent_ending where run_group_id = edge.depends_on_group_id offset 0)
  and not exists (
      select
      from pgbroker.signal
      where signal.tenant_id = edge.tenant_id and signal.name = edge.signal and signal.sent_at <= edge.deadline_at
      offset 0
  )
order by deadline_at, id
limit %(batch)s::bigint
