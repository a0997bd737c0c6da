-- purpose: store the new states of run groups, and add deltas for their parent groups and updates for their dependents
-- params:  ids bigint[] (sorted, unique), and by the same position: states smallint[], ended boolean[],
--          culprits bigint[], reasons text[]
-- returns: nothing
-- moves:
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
    culprit_id = (%(culprits)s::bigint[])[width_bucket(id, %(ids)s::bigint[])],
    reason = case
        -- A cancellation's reason is always kept. A seal's reason is kept until the group fails.
        when completion_policy = {{ policy.never }} then reason
        else coalesce((%(reasons)s::text[])[width_bucket(id, %(ids)s::bigint[])], case when state <> {{ group.failed }} then reason end)
    end
where id = any (%(ids)s::bigint[])
