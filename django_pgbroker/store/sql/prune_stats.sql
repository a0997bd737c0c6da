-- purpose: delete per-minute statistics that are older than seven days
-- params:  batch bigint
-- returns: nothing; the row count is the number deleted
-- moves:
-- locks:   stat_minute rows, oldest minute first, skipping locked rows
-- index:   stat_minute_pkey
delete from pgbroker.stat_minute
where ctid = any (array(
    select ctid
    from pgbroker.stat_minute
    where minute < (select pgbroker.clock() - interval '7 days')
    order by minute
    limit %(batch)s::bigint
    for update skip locked
))
