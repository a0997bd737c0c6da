-- purpose: hold the schedules that are due, and say how they stand: those whose occurrence is a plain job, and those with
--          ties (a run group, an edge on the occurrence before), of each kind the longest waiting first
-- params:  batch int (of each kind)
-- returns: is_tied, id, tenant, name, definition as text, counts_from, now, asks_for_live_run (whether it matters that
--          one of an earlier occurrence has not ended; asked by another statement, once the lock is held)
-- moves:
-- locks:   the schedules, for no key update, skipping what others hold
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
