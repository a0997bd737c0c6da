-- purpose: lock the schedules that a code base owns, and those with a name that it declares
-- params:  owner text; by position: tenants text[], names text[]
-- returns: id, tenant_id, tenant, name, definition as text, is_enabled, owner, removed_at, counts_from, next_run_at, now
-- moves:
-- locks:   the schedules, for no key update, waiting for locked rows
-- index:   schedule_pkey
select
    schedule.id, schedule.tenant_id, tenant.name, schedule.name, schedule.definition::text, schedule.is_enabled,
    schedule.owner, schedule.removed_at, schedule.counts_from, schedule.next_run_at, pgbroker.clock() as now
from pgbroker.schedule
join pgbroker.tenant on tenant.id = schedule.tenant_id
where schedule.owner = %(owner)s::text
    or (tenant.name, schedule.name) in (
        select tenant, name
        from unnest(%(tenants)s::text[], %(names)s::text[]) as wanted (tenant, name)
    )
order by schedule.id
for no key update of schedule;
