-- purpose: say which job or run group an occurrence has made; in the transaction that has noted it
-- params:  schedule_id bigint, scheduled_for timestamptz, job_id bigint, run_group_id bigint (one of both null)
-- returns: nothing
-- moves:
-- locks:   the occurrence
-- index:   schedule_run_occurrence_key
update pgbroker.schedule_run
set job_id = %(job_id)s::bigint, run_group_id = %(run_group_id)s::bigint
where schedule_id = %(schedule_id)s::bigint and scheduled_for = %(scheduled_for)s::timestamptz;
