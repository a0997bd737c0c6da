-- purpose: note occurrences without a job of their own: missed, skipped, or about to get a run group or a job with ties;
--          a backfill also takes up those that were noted as missed or skipped, and what is told of them stays
-- params:  by position: schedule_ids bigint[], scheduled_for timestamptz[], states smallint[], causes smallint[],
--          details text[] (JSON, or null)
-- returns: schedule_id, scheduled_for; no row for an occurrence that is there already
-- moves:
-- locks:   the new rows; an occurrence that another transaction is about to store is waited for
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
