-- purpose: like lock_declared_schedules, but report locked schedules instead of waiting for them
-- params:  owner text; by position: tenants text[], names text[]
-- returns: id, tenant_id, tenant, name, definition as text, is_enabled, owner, removed_at, counts_from, next_run_at,
--          now; the columns from definition on are null if another transaction has locked the schedule
-- moves:
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_pkey
select schedule.id, schedule.tenant_id, tenant.name, schedule.name, free.*
from pgbroker.schedule
join pgbroker.tenant on tenant.id = schedule.tenant_id
left join lateral (
    select
        own.definition::text, own.is_enabled, own.owner, own.removed_at, own.counts_from, own.next_run_at,
        pgbroker.clock() as now
    from pgbroker.schedule as own
    where own.id = schedule.id
    for no key update of own skip locked
) as free on true
where schedule.owner = %(owner)s::text and schedule.removed_at is null
    or (tenant.name, schedule.name) in (
        select tenant, name
        from unnest(%(tenants)s::text[], %(names)s::text[]) as wanted (tenant, name)
    )
order by schedule.id;
