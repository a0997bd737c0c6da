-- purpose: like find_due_schedules, for the given schedules
-- params:  ids bigint[]
-- returns: id, tenant, name, definition as text, counts_from, now, asks_for_live_run
-- moves:
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_pkey
select due.*
from unnest(%(ids)s::bigint[]) as item (id)
cross join lateral (
    select
        schedule.id,
        (select name from pgbroker.tenant where tenant.id = schedule.tenant_id) as tenant,
        schedule.name,
        schedule.definition::text,
        schedule.counts_from,
        pgbroker.clock() as now,
        schedule.definition ->> 'overlap' = 'skip' as asks_for_live_run
    from pgbroker.schedule
    where schedule.id = item.id
        -- The CASE keeps the planner from using the partial index schedule_due.
        and case when schedule.is_enabled and schedule.removed_at is null then schedule.wake_at <= pgbroker.clock() end
    for no key update of schedule skip locked
) as due;
