-- purpose: the dead, cancelled and expired jobs among the next finished ones of a run group
-- params:  group_id bigint, after bigint (an id), rows bigint (looked at), finished_before timestamptz (or null)
-- returns: the last id looked at (null where none is left), the ids found, ascending
-- moves:
-- locks:   none
-- index:   archived_job_group
-- An array and two columns to order by: for "run_group_id = x order by id" the planner walks the primary key, where it
-- takes the group for a large part of the table.
select
    max(id),
    coalesce(
        array_agg(id order by id) filter (
            where state in ({{ job.cancelled }}, {{ job.expired }}, {{ job.dead }})
              and (%(finished_before)s::timestamptz is null or finished_at < %(finished_before)s::timestamptz)
        ),
        '{}'
    )
from (
    select id, state, finished_at
    from pgbroker.archived_job
    where run_group_id is not null
      and run_group_id = any (array[%(group_id)s::bigint])
      and id > %(after)s::bigint
    order by run_group_id, id
    limit %(rows)s::bigint
) as few
