-- The SQL for next_runs.py: correct the next run times of schedules after time zone rules change or the database's
-- clock goes back.


-- name: find_planned_schedules
-- purpose: read the next schedules, by ID, whose run times depend on time zone rules
-- params:  after bigint (the last id that was read), batch int
-- returns: id, definition as text, counts_from, next_run_at
-- index:   schedule_pkey
select id, definition::text, counts_from, next_run_at
from pgbroker.schedule
where id > %(after)s::bigint
    and is_enabled and removed_at is null and cron_expression is not null and time_zone <> 'UTC'
order by id
limit %(batch)s::int;


-- name: rewind_schedules
-- purpose: reset the schedules whose counts_from or failed_at is in the future, after the database's clock went back
-- returns: name and previous counts_from of each updated schedule
-- locks:   the schedules, skipping locked rows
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
returning schedule.name, ahead.counts_from;


-- name: replan_schedules
-- purpose: store next run times that were recalculated with the current time zone rules, except for schedules that have
--          advanced or were edited since they were read
-- params:  by position: ids bigint[], counts_from timestamptz[], former timestamptz[] (the next_run_at that was read),
--          next_run_at timestamptz[]
-- returns: name, former next_run_at, next_run_at of each updated schedule
-- locks:   the schedules
-- index:   schedule_pkey
update pgbroker.schedule
set next_run_at = item.next_run_at,
    wake_at = item.next_run_at
from unnest(
    %(ids)s::bigint[], %(counts_from)s::timestamptz[], %(former)s::timestamptz[], %(next_run_at)s::timestamptz[]
) as item (id, counts_from, former, next_run_at)
where schedule.id = item.id
    and schedule.counts_from = item.counts_from
    and schedule.next_run_at is not distinct from item.former
returning schedule.name, item.former, item.next_run_at;
