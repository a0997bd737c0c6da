-- purpose: have schedules count from now that count from a time to come, or failed in it: the clock of the database was
--          ahead, and is no more
-- params:
-- returns: name, the time that it counted from; one row for each that was set
-- moves:
-- locks:   the schedules, skipping what others hold
-- index:
-- It reads every schedule once, when a scheduler begins or has seen the clock go back.
with ahead as materialized (
    select id, counts_from
    from pgbroker.schedule
    where is_enabled and removed_at is null and (
        counts_from > pgbroker.clock() + interval '1 minute'
        or failures > 0 and failed_at > pgbroker.clock() + interval '1 minute'
    )
    order by id
    for no key update skip locked
)
update pgbroker.schedule
set counts_from = least(schedule.counts_from, pgbroker.clock()),
    wake_at = pgbroker.clock()
from ahead
where schedule.id = ahead.id
returning schedule.name, ahead.counts_from
