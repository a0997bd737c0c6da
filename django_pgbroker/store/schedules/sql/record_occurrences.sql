-- purpose: store occurrences without a job: missed, skipped, or about to be linked to a job or run group. A backfill
--          also takes over missed and skipped occurrences, keeping their details.
-- params:  by position: schedule_ids bigint[], scheduled_for timestamptz[], states smallint[], causes smallint[],
--          details text[] (JSON, or null)
-- returns: schedule_id, scheduled_for; no row for an occurrence that already exists
-- moves:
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
