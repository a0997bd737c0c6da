-- purpose: say which instants of a schedule have been made already
-- params:  schedule_id bigint, instants timestamptz[]
-- returns: scheduled_for
-- moves:
-- locks:   none
-- index:   schedule_run_occurrence_key
select scheduled_for
from pgbroker.schedule_run
where schedule_id = %(schedule_id)s::bigint and scheduled_for = any(%(instants)s::timestamptz[])
    and state = 0
order by scheduled_for;
