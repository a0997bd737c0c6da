-- purpose: store next run times that were recalculated with the current time zone rules, except for schedules that have
--          advanced or were edited since they were read
-- params:  by position: ids bigint[], counts_from timestamptz[], former timestamptz[] (the next_run_at that was read),
--          next_run_at timestamptz[]
-- returns: name, former next_run_at, next_run_at of each updated schedule
-- moves:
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
