-- purpose: find the latest occurrence of each schedule
-- params:  ids bigint[]
-- returns: id of the occurrence; no row for a schedule without one
-- moves:
-- locks:   none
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
