-- The SQL for occurrences.py: lock due schedules, store and read their occurrences, and record their failures.


-- name: has_due_schedules
-- purpose: check whether a schedule is due; this is the only query of an idle scheduler
-- params:  since timestamptz (only check schedules that wake after it; null: all)
-- returns: is_due, now
-- index:   schedule_due
select
    exists (
        select
        from pgbroker.schedule
        where is_enabled and removed_at is null
            and wake_at > (select coalesce(%(since)s::timestamptz, '-infinity')) and wake_at <= pgbroker.clock()
    ) as is_due,
    pgbroker.clock() as now;


-- fragment: overdue_schedules
-- A failure moves wake_at to the time of the retry, and leaves next_run_at.
select
from pgbroker.schedule
where is_enabled and removed_at is null and wake_at <= pgbroker.clock()
    and least(wake_at, next_run_at) <= %(cutoff)s::timestamptz


-- name: has_overdue_schedules
-- purpose: check whether a schedule that was due at the cutoff is still due, and whether one of those is unlocked
-- params:  cutoff timestamptz
-- returns: has_any, has_unlocked
-- locks:   one schedule, for no key update, skipping locked rows
-- index:   schedule_due
select
    exists ({{ overdue_schedules }}) as has_any,
    exists ({{ overdue_schedules }} for no key update skip locked) as has_unlocked;


-- name: find_due_schedules
-- purpose: lock and read the due schedules of two kinds, longest overdue first: those that enqueue a plain job, and
--          those that create a run group or depend on their previous occurrence (is_tied)
-- params:  batch int (of each kind)
-- returns: is_tied, id, tenant, name, definition as text, counts_from, now, asks_for_live_run (whether the caller must
--          check for an unfinished occurrence, with another statement after the lock)
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_due
select kind.is_tied, due.*
from (values (false), (true)) as kind (is_tied)
cross join lateral (
    select
        schedule.id,
        tenant.name as tenant,
        schedule.name,
        schedule.definition::text,
        schedule.counts_from,
        pgbroker.clock() as now,
        schedule.definition ->> 'overlap' = 'skip' as asks_for_live_run
    from pgbroker.schedule
    join pgbroker.tenant on tenant.id = schedule.tenant_id
    where schedule.is_enabled and schedule.removed_at is null and schedule.wake_at <= pgbroker.clock()
        and kind.is_tied = (
            schedule.job_type is null
            or coalesce(schedule.definition ->> 'overlap', '') in ('queue_behind', 'cancel_previous')
        )
    order by schedule.wake_at, schedule.id
    limit %(batch)s::int
    for no key update of schedule skip locked
) as due;


-- name: lock_schedules_if_due
-- purpose: like find_due_schedules, for the given schedules
-- params:  ids bigint[]
-- returns: id, tenant, name, definition as text, counts_from, now, asks_for_live_run
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_pkey
select due.*
from unnest(%(ids)s::bigint[]) as item (id)
cross join lateral (
    select
        schedule.id,
        (select name from pgbroker.tenant where tenant.id = schedule.tenant_id) as tenant,
        schedule.name,
        schedule.definition::text,
        schedule.counts_from,
        pgbroker.clock() as now,
        schedule.definition ->> 'overlap' = 'skip' as asks_for_live_run
    from pgbroker.schedule
    where schedule.id = item.id
        -- The CASE keeps the planner from using the partial index schedule_due.
        and case when schedule.is_enabled and schedule.removed_at is null then schedule.wake_at <= pgbroker.clock() end
    for no key update of schedule skip locked
) as due;


-- name: find_live_schedules
-- purpose: find the schedules that have an unfinished job or run group from an earlier occurrence, ignoring backfills
-- params:  ids bigint[]
-- returns: id
-- locks:   none; the caller has locked the schedules
-- index:   schedule_run_made, job_pkey, run_group_pkey
-- This checks the latest 20 occurrences up to now, and 20 with future times, which were created while the clock was
-- ahead.
select asked.id
from unnest(%(ids)s::bigint[]) as asked (id)
where exists (
    select
    from (
        (
            select job_id, run_group_id
            from pgbroker.schedule_run
            where schedule_id = asked.id and state = {{ occurrence.made }} and cause <> {{ cause.backfill }}
                and scheduled_for <= (select pgbroker.clock() + interval '1 minute')
            order by scheduled_for desc
            limit 20
        )
        union all
        (
            select job_id, run_group_id
            from pgbroker.schedule_run
            where schedule_id = asked.id and state = {{ occurrence.made }} and cause <> {{ cause.backfill }}
                and scheduled_for > (select pgbroker.clock() + interval '1 minute')
            order by scheduled_for desc
            limit 20
        )
    ) as run
    left join lateral (select job.id from pgbroker.job where job.id = run.job_id limit 1) as live_job on true
    left join lateral (
        select run_group.id
        from pgbroker.run_group
        where run_group.id = run.run_group_id and run_group.ended_at is null
        limit 1
    ) as live_group on true
    where live_job.id is not null or live_group.id is not null
);


-- name: track_live_runs
-- purpose: find the jobs and run groups of a schedule's unfinished occurrences, newest first: the latest 20 and the
--          oldest 20. They are marked as live, so that they are found again however many occurrences follow.
-- params:  schedule_id bigint
-- returns: job_id, run_group_id; one of them is null
-- locks:   the occurrences whose mark changes; the caller has locked the schedule
-- index:   schedule_run_made, schedule_run_live, schedule_run_pkey, job_pkey, run_group_pkey
-- This checks the latest 20 occurrences up to now, 20 with future times, which were created while the clock was ahead,
-- and all marked ones.
with candidate as materialized (
    (
        select id, job_id, run_group_id, is_live
        from pgbroker.schedule_run
        where schedule_id = %(schedule_id)s::bigint and state = {{ occurrence.made }} and cause <> {{ cause.backfill }}
            and scheduled_for <= (select pgbroker.clock() + interval '1 minute')
        order by scheduled_for desc
        limit 20
    )
    union
    (
        select id, job_id, run_group_id, is_live
        from pgbroker.schedule_run
        where schedule_id = %(schedule_id)s::bigint and state = {{ occurrence.made }} and cause <> {{ cause.backfill }}
            and scheduled_for > (select pgbroker.clock() + interval '1 minute')
        order by scheduled_for desc
        limit 20
    )
    union
    select id, job_id, run_group_id, is_live
    from pgbroker.schedule_run
    where schedule_id = %(schedule_id)s::bigint and is_live
), judged as materialized (
    select candidate.*, live_job.id is not null or live_group.id is not null as has_not_ended
    from candidate
    left join lateral (
        select job.id
        from pgbroker.job
        where job.id = candidate.job_id
        limit 1
    ) as live_job on true
    left join lateral (
        select run_group.id
        from pgbroker.run_group
        where run_group.id = candidate.run_group_id and run_group.ended_at is null
        limit 1
    ) as live_group on true
), marked as (
    update pgbroker.schedule_run
    set is_live = id = any (array(select id from judged where has_not_ended))
    where id = any (array(select id from judged where is_live <> has_not_ended))
)
select live.job_id, live.run_group_id
from (
    select
        judged.*,
        row_number() over (order by id desc) as from_the_latest,
        row_number() over (order by id) as from_the_oldest
    from judged
    where has_not_ended
) as live
where live.from_the_latest <= 20 or live.from_the_oldest <= 20
order by live.id desc;


-- name: lock_run_jobs
-- purpose: lock the jobs of earlier occurrences, so that no duplicate is merged into them before they are cancelled
-- params:  ids bigint[]
-- locks:   the jobs' rows in ID order, waiting for a transaction that is merging a duplicate
-- index:   job_pkey
select from pgbroker.job where id = any (%(ids)s::bigint[]) order by id for no key update;


-- name: find_merged_runs
-- purpose: find the jobs of occurrences that a duplicate was merged into
-- params:  ids bigint[]
-- returns: job_id
-- locks:   none; the caller has locked the jobs
-- index:   job_payload_pkey
select job_id
from pgbroker.job_payload
where job_id = any (%(ids)s::bigint[]) and headers -> 'pgbroker.schedule' -> 'is_merged' = 'true';


-- name: record_occurrences
-- purpose: store occurrences without a job: missed, skipped, or about to be linked to a job or run group. A backfill
--          also takes over missed and skipped occurrences, keeping their details.
-- params:  by position: schedule_ids bigint[], scheduled_for timestamptz[], states smallint[], causes smallint[],
--          details text[] (JSON, or null)
-- returns: schedule_id, scheduled_for; no row for an occurrence that already exists
-- locks:   the new rows; waits for a transaction that is inserting the same occurrence
-- index:   schedule_run_occurrence_key
insert into pgbroker.schedule_run as run (schedule_id, scheduled_for, state, cause, details)
select schedule_id, scheduled_for, state, cause, details::jsonb
from unnest(
    %(schedule_ids)s::bigint[], %(scheduled_for)s::timestamptz[], %(states)s::smallint[], %(causes)s::smallint[],
    %(details)s::text[]
) as item (schedule_id, scheduled_for, state, cause, details)
order by schedule_id, scheduled_for
on conflict (schedule_id, scheduled_for) do update
set state = excluded.state, cause = excluded.cause
where excluded.cause = {{ cause.backfill }} and run.state <> {{ occurrence.made }}
returning schedule_id, scheduled_for;


-- name: link_occurrences
-- purpose: record the job or run group of occurrences, in the transaction that stored them
-- params:  by position: schedule_ids bigint[], scheduled_for timestamptz[], job_ids bigint[], group_ids bigint[] (one of
--          the last two is null; if both are, the occurrence is skipped)
-- locks:   the occurrences, which the caller has locked
-- index:   schedule_run_occurrence_key
-- The rows exist. ON CONFLICT reaches each one through the index, where a join could scan the table.
insert into pgbroker.schedule_run (schedule_id, scheduled_for, state, cause, job_id, run_group_id)
select
    schedule_id, scheduled_for,
    case when job_id is null and group_id is null then {{ occurrence.skipped }} else {{ occurrence.made }} end,
    {{ cause.manual }}, job_id, group_id
from unnest(
    %(schedule_ids)s::bigint[], %(scheduled_for)s::timestamptz[], %(job_ids)s::bigint[], %(group_ids)s::bigint[]
) as item (schedule_id, scheduled_for, job_id, group_id)
on conflict (schedule_id, scheduled_for) do update
set state = excluded.state, job_id = excluded.job_id, run_group_id = excluded.run_group_id;


-- name: advance_schedules
-- purpose: advance schedules to their next occurrence, after this transaction has created the due ones
-- params:  by position: ids bigint[], counts_from timestamptz[], next_run_at timestamptz[] (null: there are no more),
--          last_run_at timestamptz[] (null: none was created), made int[], missed int[], skipped int[], conflicts int[]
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


-- name: count_extra_occurrences
-- purpose: count occurrences that were created manually or by a backfill
-- params:  id bigint, made int, latest timestamptz (the time of the latest of them)
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set made_count = made_count + %(made)s::int,
    last_run_at = greatest(last_run_at, %(latest)s::timestamptz),
    last_lateness = case
        when last_run_at > %(latest)s::timestamptz then last_lateness
        else greatest(pgbroker.clock() - %(latest)s::timestamptz, interval '0')
    end
where id = %(id)s::bigint;


-- name: fail_schedules
-- purpose: record that schedules couldn't create an occurrence, and retry after 5 s, doubling with each failure up to
--          300 s
-- params:  by position: ids bigint[], reasons text[]
-- returns: id, failures; no row for a schedule that is locked or no longer due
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


-- name: find_failed_schedules
-- purpose: list the active schedules whose next run could not be enqueued
-- returns: id, counts_from
-- index:   schedule_failing
select id, counts_from
from pgbroker.schedule
where failures > 0 and case when is_enabled then removed_at is null end
order by id;


-- name: wake_failed_schedules
-- purpose: end the retry delay of these schedules, in the transaction that tries them
-- params:  ids bigint[]
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_pkey
update pgbroker.schedule
set wake_at = pgbroker.clock()
where id = any (array(
    select id from pgbroker.schedule where id = any (%(ids)s::bigint[]) and failures > 0 for no key update skip locked
));


-- name: find_last_runs
-- purpose: find the latest occurrence of each schedule
-- params:  ids bigint[]
-- returns: id of the occurrence; no row for a schedule without one
-- index:   schedule_run_occurrence_key
select last.id
from unnest(%(ids)s::bigint[]) as wanted (schedule_id)
cross join lateral (
    select run.id
    from pgbroker.schedule_run as run
    where run.schedule_id = wanted.schedule_id
    order by run.scheduled_for desc
    limit 1
) as last;
