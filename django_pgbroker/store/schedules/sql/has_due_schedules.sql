-- purpose: ask whether a schedule is due; what an idle scheduler costs
-- params:  since timestamptz (look only at those to be woken after it; null: at all)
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
