-- purpose: advance schedules to their next occurrence, after this transaction has created the due ones
-- params:  by position: ids bigint[], counts_from timestamptz[], next_run_at timestamptz[] (null: there are no more),
--          last_run_at timestamptz[] (null: none was created), made int[], missed int[], skipped int[], conflicts int[]
-- returns: nothing
-- moves:
-- locks:   the schedules, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set counts_from = item.counts_from,
    next_run_at = item.next_run_at,
    wake_at = item.next_run_at,
    last_run_at = coalesce(item.last_run_at, schedule.last_run_at),
    last_lateness = coalesce(pgbroker.clock() - item.last_run_at, schedule.last_lateness),
    made_count = schedule.made_count + item.made,
    missed_count = schedule.missed_count + item.missed,
    skipped_count = schedule.skipped_count + item.skipped,
    conflict_count = schedule.conflict_count + item.conflicts,
    failures = 0,
    failed_at = null,
    failure = null
from unnest(
    %(ids)s::bigint[], %(counts_from)s::timestamptz[], %(next_run_at)s::timestamptz[], %(last_run_at)s::timestamptz[], %(made)s::int[],
    %(missed)s::int[], %(skipped)s::int[], %(conflicts)s::int[]
) as item (id, counts_from, next_run_at, last_run_at, made, missed, skipped, conflicts)
where schedule.id = item.id;
