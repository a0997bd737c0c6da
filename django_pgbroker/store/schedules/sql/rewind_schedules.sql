-- purpose: reset the schedules whose counts_from or failed_at is in the future, after the database's clock went back
-- params:
-- returns: name and previous counts_from of each updated schedule
-- moves:
-- locks:   the schedules, skipping locked rows
-- index:
-- This reads every schedule, but only runs when a scheduler starts or sees the clock go back.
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
