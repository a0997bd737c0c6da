-- purpose: lock and read the due schedules of two kinds, longest overdue first: those that enqueue a plain job, and
--          those that create a run group or depend on their previous occurrence (is_tied)
-- params:  batch int (of each kind)
-- returns: is_tied, id, tenant, name, definition as text, counts_from, now, asks_for_live_run (whether the caller must
--          check for an unfinished occurrence, with another statement after the lock)
-- moves:
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_due
select kind.is_tied, due.*
from (values (false), (true)) as kind (is_tied)
cross join lateral (
    select
        schedule.id,
        tenant.name as tenant,
        schedule.name,
        schedule.definition::text,
        schedule.counts_from,
        pgbroker.clock() as now,
        schedule.definition ->> 'overlap' = 'skip' as asks_for_live_run
    from pgbroker.schedule
    join pgbroker.tenant on tenant.id = schedule.tenant_id
    where schedule.is_enabled and schedule.removed_at is null and schedule.wake_at <= pgbroker.clock()
        and kind.is_tied = (
            schedule.job_type is null
            or coalesce(schedule.definition ->> 'overlap', '') in ('queue_behind', 'cancel_previous')
        )
    order by schedule.wake_at, schedule.id
    limit %(batch)s::int
    for no key update of schedule skip locked
) as due;
