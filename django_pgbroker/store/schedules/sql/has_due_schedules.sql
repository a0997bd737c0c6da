-- purpose: check whether a schedule is due; this is the only query of an idle scheduler
-- params:  since timestamptz (only check schedules that wake after it; null: all)
-- returns: is_due, now
-- moves:
-- locks:   none
-- index:   schedule_due
select
    exists (
        select
        from pgbroker.schedule
        where is_enabled and removed_at is null
            and wake_at > (select coalesce(%(since)s::timestamptz, '-infinity')) and wake_at <= pgbroker.clock()
    ) as is_due,
    pgbroker.clock() as now;
