-- purpose: lock and read one schedule
-- params:  id bigint
-- returns: id, tenant_id, tenant, name, definition as text, is_enabled, owner, removed_at, counts_from, next_run_at, now
-- moves:
-- locks:   the schedule, for no key update, waiting if it is locked
-- index:   schedule_pkey
select
    schedule.id, schedule.tenant_id, tenant.name, schedule.name, schedule.definition::text, schedule.is_enabled,
    schedule.owner, schedule.removed_at, schedule.counts_from, schedule.next_run_at, pgbroker.clock() as now
from pgbroker.schedule
join pgbroker.tenant on tenant.id = schedule.tenant_id
where schedule.id = %(id)s::bigint
for no key update of schedule;
