-- The SQL for run_groups.py: seal run groups, aggregate their deltas and update their states.


-- name: begin_seal
-- purpose: make run groups reject new members before the seal waits for those being added; otherwise a stream of new
--          members could starve the seal
-- params:  ids bigint[]; reason text (null: keep the current one); is_cancel boolean
-- returns: id; no row for a group that is already sealed or cancelled
-- locks:   the groups' rows by id, waiting for an aggregation or a seal, but not for transactions that add members
-- index:   run_group_pkey
-- If the seal never follows, maintenance seals or cancels the groups at once. A cancellation stays in effect from here
-- on, whichever transaction seals first.
update pgbroker.run_group
set seal_by = pgbroker.clock(),
    at_deadline = case when %(is_cancel)s::boolean then {{ at_deadline.cancel }} else {{ at_deadline.seal }} end,
    completion_policy = case when %(is_cancel)s::boolean then {{ policy.never }} else completion_policy end,
    reason = coalesce(%(reason)s::text, reason)
where id = any (array(
    select id
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
      and num_nulls(sealed_at) = 1  -- in these words, or the index of all that are unsealed might be read
      and completion_policy <> {{ policy.never }}
    order by id
    for no key update
))
returning id;


-- name: seal_run_groups
-- purpose: close run groups to new members, so that they can finish
-- params:  ids bigint[]; reason text (for those that have none); is_cancel boolean
-- returns: id; no row for a group that is already sealed
-- locks:   the groups' rows by id, waiting for transactions that add members
-- index:   run_group_pkey
-- The empty delta makes the next aggregation evaluate the group, which may never get another delta.
with target as materialized (
    select id
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
      and num_nulls(sealed_at) = 1  -- in these words, or the index of all that are unsealed might be read
    order by id
    for update
),
sealed as (
    update pgbroker.run_group
    set sealed_at = pgbroker.clock(),
        reason = coalesce(reason, %(reason)s::text),
        completion_policy = case when %(is_cancel)s::boolean then {{ policy.never }} else completion_policy end
    where id = any (array(select id from target))
    returning id
),
told as (
    insert into pgbroker.run_group_delta (run_group_id)
    select id from sealed
)
select id from sealed order by id;


-- name: require_all_members
-- purpose: make open run groups require all their members, so that cancelling those can't complete a group
-- params:  ids bigint[]
-- returns: id; no row for a group that already requires all, is cancelled or has finished
-- locks:   the groups' rows by id, waiting for an aggregation or a seal, but not for transactions that add members
-- index:   run_group_pkey
update pgbroker.run_group
set completion_policy = {{ policy.all }}, threshold = null
where id = any (array(
    select id
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
      and completion_policy not in ({{ policy.all }}, {{ policy.never }})
      and state not in ({{ group.completed }}, {{ group.failed }})  -- in these words, or the index of all that are open might be read
    order by id
    for no key update
))
returning id;


-- name: mark_cancelled
-- purpose: record that run groups are cancelled, or that they no longer are
-- params:  ids bigint[]; is_cancelled boolean; states smallint[] (of the groups to change)
-- locks:   the groups' rows by id, waiting for an aggregation or a seal, but not for transactions that add members
-- index:   run_group_pkey
update pgbroker.run_group
set cancelled_at = case when %(is_cancelled)s::boolean then pgbroker.clock() end
where id = any (array(
    select id
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
      and (cancelled_at is null) = %(is_cancelled)s::boolean
      and array_position(%(states)s::smallint[], state) is not null  -- in these words, or the index of all that are open might be read
    order by id
    for no key update
));


-- name: find_run_group
-- purpose: find a run group by its id, or by its name within its tenant
-- params:  id bigint, tenant text, name text (either the first, or the other two)
-- returns: id, name, tenant, sealed_at, seal_by
-- index:   run_group_pkey, run_group_name_key
select found.id, found.name, tenant.name, found.sealed_at, found.seal_by
from (
    (
        select id, name, tenant_id, sealed_at, seal_by
        from pgbroker.run_group
        where run_group.id = %(id)s::bigint
    )
    union all
    (
        select run_group.id, run_group.name, tenant_id, sealed_at, seal_by
        from pgbroker.tenant as owner
        cross join lateral (
            select id, name, tenant_id, sealed_at, seal_by
            from pgbroker.run_group
            where run_group.tenant_id = owner.id and run_group.name = %(name)s::text
            offset 0
        ) as run_group
        where owner.name = %(tenant)s::text
    )
) as found
cross join lateral (select name from pgbroker.tenant where tenant.id = found.tenant_id offset 0
) as tenant;


-- name: lock_overdue_groups
-- purpose: lock the run groups that weren't sealed in time
-- params:  batch int
-- returns: id, name, seal_by, at_deadline
-- locks:   the groups' rows, skipping those that are gaining a member or being sealed
-- index:   run_group_unsealed
select id, name, seal_by, at_deadline
from pgbroker.run_group
where sealed_at is null and seal_by <= (select pgbroker.clock())
order by seal_by, id
limit %(batch)s::int
for update skip locked;


-- name: lock_waiting_members
-- purpose: lock the waiting members of a run group, to cancel them
-- params:  group_id bigint; batch int
-- returns: id
-- locks:   job rows by id, skipping locked rows
-- index:   job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
select id
from pgbroker.job
where run_group_id = any (array[%(group_id)s::bigint])
  and run_group_id is not null
  and state <> {{ job.running }}
order by run_group_id, id
limit %(batch)s::int
for update skip locked;


-- name: cancel_jobs
-- purpose: archive waiting jobs as cancelled
-- params:  ids bigint[], actor text, reason text (or null)
-- returns: id; no row for a job that runs, has finished or does not exist
-- moves:   pending | scheduled | blocked | parked -> cancelled
-- locks:   the jobs' rows by id
-- index:   job_pkey
with target as materialized (
    select
        {{ kept_job_columns }}, attempt, deaths, interruptions, is_tracked, null::bigint as culprit_id,
        concat_ws(': ', concat('cancelled by ', %(actor)s::text), %(reason)s::text) as reason
    from pgbroker.job
    where id = any (%(ids)s::bigint[]) and state <> {{ job.running }}
    order by id
    for update
),
{{ archive_jobs({{ job.cancelled }}) }},
told as (
    insert into pgbroker.parent_ending (job_id)
    select id from target
)
select id from target;


-- name: has_waiting_members
-- purpose: check whether a run group has unfinished members that aren't running
-- params:  group_id bigint
-- returns: true or false
-- index:   job_group
select exists (
    select
    from pgbroker.job
    where run_group_id = %(group_id)s::bigint and state <> {{ job.running }}
);


-- name: find_uncounted_groups
-- purpose: find the run groups that have deltas
-- params:  after bigint (the ID to start after), batch bigint
-- returns: id
-- index:   run_group_delta_group
-- A loose index scan: one step per group, however many deltas it has.
with recursive found as (
    (
        select run_group_id
        from pgbroker.run_group_delta
        where run_group_id > %(after)s::bigint
        order by run_group_id, id
        limit 1
    )
    union all
    select (
        select delta.run_group_id
        from pgbroker.run_group_delta as delta
        where delta.run_group_id > found.run_group_id
        order by delta.run_group_id, delta.id
        limit 1
    )
    from found
    where found.run_group_id is not null
)
select run_group_id
from found
where run_group_id is not null
limit %(batch)s::bigint;


-- name: lock_groups
-- purpose: lock run groups before their deltas are aggregated
-- params:  ids bigint[]
-- returns: id
-- locks:   group rows by id, skipping those locked by another aggregation, a seal or a new dependency
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for no key update skip locked;


-- name: aggregate_groups
-- purpose: add the deltas of run groups to their counters
-- params:  ids bigint[], batch bigint (the maximum number of deltas, per group and in total)
-- returns: id, name, state, completion_policy, threshold, is_sealed, fails_when_empty, has_ended, parent_id, culprit_id,
--          member_count, completed_count, failed_count, cancelled_count, expired_count, deltas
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
where id = any (%(ids)s::bigint[]) and not exists (select from share where share.run_group_id = run_group.id);


-- name: set_group_states
-- purpose: store the new states of run groups, and add deltas for their parent groups and updates for their dependents
-- params:  ids bigint[] (sorted, unique), and by the same position: states smallint[], ended boolean[],
--          culprits bigint[], reasons text[]
-- locks:   group rows, which the caller has locked
-- index:   run_group_pkey
with former as materialized (
    select id, parent_id, state, culprit_id,
           (%(states)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] as next_state
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
),
nested as (
    insert into pgbroker.run_group_delta (run_group_id, completed, failed, culprit_id)
    select parent_id, (next_state = {{ group.completed }})::int - (state = {{ group.completed }})::int,
           (next_state = {{ group.failed }})::int - (state = {{ group.failed }})::int,
           case when next_state = {{ group.failed }} then (%(culprits)s::bigint[])[width_bucket(id, %(ids)s::bigint[])] end
    from former
    where parent_id is not null and next_state <> state
),
told as (
    insert into pgbroker.parent_ending (run_group_id)
    select id
    from former
    where exists (
        select
        from pgbroker.job_dependency
        where depends_on_group_id = former.id and depends_on_group_id is not null
        offset 0
    )
)
update pgbroker.run_group
set state = (%(states)s::smallint[])[width_bucket(id, %(ids)s::bigint[])],
    finished_at = case
        when (%(states)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] > {{ group.open }} then coalesce(finished_at, pgbroker.clock())
    end,
    ended_at = case
        when (%(ended)s::boolean[])[width_bucket(id, %(ids)s::bigint[])] then coalesce(ended_at, pgbroker.clock())
    end,
    -- A redriven member reopens the group, which undoes the cancellation that had made it fail.
    cancelled_at = case when state <> {{ group.failed }} or cancelled_at > finished_at then cancelled_at end,
    culprit_id = (%(culprits)s::bigint[])[width_bucket(id, %(ids)s::bigint[])],
    reason = case
        -- A cancellation's reason is always kept. A seal's reason is kept until the group fails.
        when completion_policy = {{ policy.never }} then reason
        else coalesce((%(reasons)s::text[])[width_bucket(id, %(ids)s::bigint[])], case when state <> {{ group.failed }} then reason end)
    end
where id = any (%(ids)s::bigint[]);


-- name: find_root_causes
-- purpose: find the root cause of each failed group: the recorded job, else that of a nested group, else a member that
--          did not complete
-- params:  group_ids bigint[], and by the same position: job_ids bigint[] (the recorded jobs, or null); most bigint
--          (members scanned if there is no dead letter)
-- returns: group id, id, state, job_type (name), culprit_id; no row if there is no such job
-- index:   archived_job_pkey
-- The fallbacks use the indexes run_group_parent and archived_job_group. Each only runs if the previous one found
-- nothing.
select run_group.id, found.id, found.state, found.job_type, found.culprit_id
from unnest(%(group_ids)s::bigint[], %(job_ids)s::bigint[]) as run_group (id, noted)
cross join lateral (
    select id, state, (select name from pgbroker.job_type where job_type.id = job_type_id) as job_type, culprit_id
    from (
        (
            select id, state, job_type_id, culprit_id
            from pgbroker.archived_job
            where id = run_group.noted and state > {{ job.completed }}
            limit 1
        )
        union all
        (
            select id, state, job_type_id, culprit_id
            from pgbroker.archived_job
            where state > {{ job.completed }}
              and id = any (array(
                  select nested.culprit_id
                  from pgbroker.run_group as nested
                  where nested.parent_id = any (array[run_group.id]) and nested.parent_id is not null and state = {{ group.failed }}
                  order by nested.parent_id, nested.id
                  limit 1
              ))
            limit 1
        )
        union all
        (
            select id, state, job_type_id, culprit_id
            from pgbroker.archived_job
            where run_group_id = any (array[run_group.id]) and run_group_id is not null and state = {{ job.dead }}
            order by run_group_id, id
            limit 1
        )
        union all
        (
            select id, state, job_type_id, culprit_id
            from (
                select id, state, job_type_id, culprit_id
                from pgbroker.archived_job
                where run_group_id = any (array[run_group.id]) and run_group_id is not null
                order by run_group_id, id
                limit %(most)s::bigint
            ) as member
            where state > {{ job.completed }}
            limit 1
        )
    ) as candidate
    limit 1
) as found;
