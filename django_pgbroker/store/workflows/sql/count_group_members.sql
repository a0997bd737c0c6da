-- purpose: read the counters of run groups together with their pending deltas, in one snapshot
-- params:  ids bigint[], most bigint (deltas scanned per group)
-- returns: id, members, completed, failed, cancelled, expired, culprit_id (or null), whether all deltas were scanned
-- moves:
-- locks:   none
-- index:   run_group_pkey, run_group_delta_group
-- The array and the two sort columns select the index. For "run_group_id = x order by id", the planner scans the
-- primary key if it expects the group to be a large part of the table.
select
    run_group.id,
    member_count + coalesce(delta.members, 0)::bigint,
    completed_count + coalesce(delta.completed, 0)::bigint,
    failed_count + coalesce(delta.failed, 0)::bigint,
    cancelled_count + coalesce(delta.cancelled, 0)::bigint,
    expired_count + coalesce(delta.expired, 0)::bigint,
    coalesce(run_group.culprit_id, delta.culprit_id),
    delta.looked_at <= %(most)s::bigint
from pgbroker.run_group
cross join lateral (
    select sum(members) as members, sum(completed) as completed, sum(failed) as failed, sum(cancelled) as cancelled,
           sum(expired) as expired, min(culprit_id) as culprit_id, coalesce(sum(1), 0) as looked_at
    from (
        select members, completed, failed, cancelled, expired, culprit_id
        from pgbroker.run_group_delta
        where run_group_id = any (array[run_group.id])
        order by run_group_id, id
        limit %(most)s::bigint + 1
    ) as few
) as delta
where run_group.id = any (%(ids)s::bigint[])
