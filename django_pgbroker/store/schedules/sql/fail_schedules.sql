-- purpose: record that schedules couldn't create an occurrence, and retry after 5 s, doubling with each failure up to
--          300 s
-- params:  by position: ids bigint[], reasons text[]
-- returns: id, failures; no row for a schedule that is locked or no longer due
-- moves:
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_pkey, schedule_due
with held as materialized (
    select schedule.id, item.reason
    from unnest(%(ids)s::bigint[], %(reasons)s::text[]) as item (id, reason)
    join pgbroker.schedule on schedule.id = item.id
    where schedule.is_enabled and schedule.removed_at is null and schedule.wake_at <= pgbroker.clock()
    for no key update of schedule skip locked
)
update pgbroker.schedule
set failures = schedule.failures + 1,
    failed_at = pgbroker.clock(),
    failure = held.reason,
    failed_count = schedule.failed_count + 1,
    wake_at = pgbroker.clock() + make_interval(secs => least(5 * 2 ^ least(schedule.failures, 20), 300))
from held
where schedule.id = held.id
returning schedule.id, schedule.failures;
