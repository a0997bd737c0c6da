-- purpose: note that occurrences of schedules could not be made, and look at them again later: after 5 s, doubled with each
--          failure, 300 s at most
-- params:  by position: ids bigint[], reasons text[]
-- returns: id, failures; no row for one that is not due any more, or that another transaction holds
-- moves:
-- locks:   the schedules, for no key update, skipping what others hold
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
