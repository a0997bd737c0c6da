-- purpose: record the job or run group of occurrences, in the transaction that stored them
-- params:  by position: schedule_ids bigint[], scheduled_for timestamptz[], job_ids bigint[], group_ids bigint[] (one of
--          the last two is null; if both are, the occurrence is skipped)
-- returns: nothing
-- moves:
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
