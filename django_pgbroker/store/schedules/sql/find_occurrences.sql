-- purpose: find which of these times already have a created occurrence
-- params:  schedule_id bigint, instants timestamptz[] (unique)
-- returns: scheduled_for
-- moves:
-- locks:   none
-- index:   schedule_run_occurrence_key
select scheduled_for
from unnest(%(instants)s::timestamptz[]) as instant
cross join lateral (
    select scheduled_for
    from pgbroker.schedule_run
    where schedule_id = %(schedule_id)s::bigint and scheduled_for = instant and state = {{ occurrence.made }}
    offset 0
) as made
order by scheduled_for;
