-- purpose: delete the steps that are too old for any chart
-- params:  kept int (steps), steps int[] (seconds)
-- returns: nothing
-- moves:
-- locks:   stat_summary rows
-- index:   stat_summary_pkey
-- Age is measured from the last summarized minute, so that minute is never deleted and summarized again.
delete from pgbroker.stat_summary
where ctid = any (array(
    select old.ctid
    from (
        select step, {{ last_summarized_minute }} - %(kept)s::integer * step * interval '1 second' as oldest
        from unnest(%(steps)s::integer[]) as step
        offset 0
    ) as kept
    cross join (select id from pgbroker.queue union all select 0) as queue
    cross join lateral (
        select ctid
        from pgbroker.stat_summary
        where step_seconds = step and queue_id = queue.id and starts_at < oldest
        offset 0
    ) as old
))
