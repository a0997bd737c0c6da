-- purpose: find the dead, cancelled and expired jobs among the next finished members of a run group
-- params:  group_id bigint, after bigint (an id), rows bigint (scanned), finished_before timestamptz (or null)
-- returns: the last ID scanned (null: no rows are left), the IDs found in ascending order
-- moves:
-- locks:   none
-- index:   archived_job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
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
