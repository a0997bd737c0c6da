-- purpose: add the deltas of run groups to their counters
-- params:  ids bigint[], batch bigint (the maximum number of deltas, per group and in total)
-- returns: id, name, state, completion_policy, threshold, is_sealed, fails_when_empty, has_ended, parent_id, culprit_id,
--          member_count, completed_count, failed_count, cancelled_count, expired_count, deltas
-- moves:
-- locks:   group rows, which the caller has locked; their deltas
-- index:   run_group_pkey, run_group_delta_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
with chosen as materialized (
    select delta.id
    from unnest(%(ids)s::bigint[]) as held (id)
    cross join lateral (
        select id
        from pgbroker.run_group_delta
        where run_group_id = any (array[held.id])
        order by run_group_id, id
        limit %(batch)s::bigint
    ) as delta
    limit %(batch)s::bigint
),
taken as materialized (
    delete from pgbroker.run_group_delta
    where id = any (array(select id from chosen))
    returning *
),
share as materialized (
    select run_group_id, count(*) as deltas, sum(members) as members, sum(completed) as completed,
           sum(failed) as failed, sum(cancelled) as cancelled, sum(expired) as expired, min(culprit_id) as culprit_id
    from taken
    group by run_group_id
),
counted as (
    update pgbroker.run_group
    set member_count = member_count + share.members,
        completed_count = completed_count + share.completed,
        failed_count = failed_count + share.failed,
        cancelled_count = cancelled_count + share.cancelled,
        expired_count = expired_count + share.expired,
        -- The root cause is cleared once all unsuccessful members have been redriven.
        culprit_id = case
            when failed_count + cancelled_count + expired_count + share.failed + share.cancelled + share.expired > 0
                then coalesce(run_group.culprit_id, share.culprit_id)
        end
    from share
    where run_group.id = share.run_group_id
    returning run_group.*, share.deltas
)
select
    id, name, state, completion_policy, threshold, sealed_at is not null, fails_when_empty, ended_at is not null,
    parent_id, culprit_id, member_count, completed_count, failed_count, cancelled_count, expired_count, deltas
from counted
union all
select
    id, name, state, completion_policy, threshold, sealed_at is not null, fails_when_empty, ended_at is not null,
    parent_id, culprit_id, member_count, completed_count, failed_count, cancelled_count, expired_count, 0
from pgbroker.run_group
where id = any (%(ids)s::bigint[]) and not exists (select from share where share.run_group_id = run_group.id)
