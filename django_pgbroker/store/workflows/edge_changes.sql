-- The SQL for edge_changes.py: apply changes to edges, and unblock, cancel or restore their dependent jobs. Nothing
-- here waits for a lock.


-- name: find_blocked_jobs
-- purpose: find which of these jobs are still blocked, after lock_blocked_jobs skipped them
-- params:  ids bigint[]
-- returns: id
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[]) and {{ is_blocked }};


-- name: find_cancelled_jobs
-- purpose: find which of these jobs are still cancelled, after lock_cancelled_jobs skipped them
-- params:  ids bigint[]
-- returns: id
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[]) and state = {{ job.cancelled }};


-- name: lock_cancelled_jobs
-- purpose: lock jobs that were cancelled by a failed dependency, to restore them
-- params:  ids bigint[]
-- returns: id
-- locks:   archived rows by id, skipping those locked by an action or another dependency update
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[]) and state = {{ job.cancelled }}
order by id
for update skip locked;


-- name: try_lock_parent_jobs
-- purpose: like lock_parent_jobs, without waiting
-- params:  ids bigint[]
-- returns: id
-- locks:   job rows by id, shared, skipping locked rows
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for key share skip locked;


-- name: mark_edges
-- purpose: set whether edges are satisfied and whether they have failed
-- params:  ids bigint[] (sorted, unique), and by the same position: satisfied boolean[], failed boolean[], reasons text[]
-- locks:   the edges, which the caller has locked
-- index:   job_dependency_pkey
update pgbroker.job_dependency
set satisfied = (%(satisfied)s::boolean[])[width_bucket(id, %(ids)s::bigint[])],
    failed_at = case when (%(failed)s::boolean[])[width_bucket(id, %(ids)s::bigint[])] then
        coalesce(failed_at, pgbroker.clock())
    end,
    reason = (%(reasons)s::text[])[width_bucket(id, %(ids)s::bigint[])]
where id = any (%(ids)s::bigint[]);


-- name: decrement_unmet
-- purpose: subtract satisfied edges from the unmet counts of jobs, and unblock those that reach zero
-- params:  ids bigint[] (sorted, unique), and by the same position: counts int[]
-- returns: the names of the queues that have new pending jobs
-- moves:   blocked -> pending | scheduled
-- locks:   job rows, which the caller has locked
-- index:   job_pkey
with moved as (
    update pgbroker.job
    set unmet = greatest(unmet - (%(counts)s::int[])[width_bucket(id, %(ids)s::bigint[])], 0),
        {{ unblock_unless(unmet - (%(counts)s::int[])[width_bucket(id, %(ids)s::bigint[])] > 0) }}
    where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
    returning queue_id, state
)
select distinct (select name from pgbroker.queue where queue.id = moved.queue_id) from moved where state = {{ job.pending }};


-- name: cancel_dependents
-- purpose: archive blocked jobs as cancelled because a dependency failed, and add dependency updates for their own
--          dependents
-- params:  ids bigint[] (sorted, unique), and by the same position: culprits bigint[], reasons text[]
-- returns: id, run_group_id
-- moves:   blocked -> cancelled
-- locks:   job rows, which the caller has locked
-- index:   job_pkey
with target as materialized (
    select
        {{ kept_job_columns }}, attempt, deaths, interruptions, is_tracked,
        (%(culprits)s::bigint[])[width_bucket(id, %(ids)s::bigint[])] as culprit_id,
        (%(reasons)s::text[])[width_bucket(id, %(ids)s::bigint[])] as reason
    from pgbroker.job
    where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
),
{{ archive_jobs({{ job.cancelled }}) }},
-- The jobs were locked before this statement began, so its snapshot has all their edges and can skip jobs with none.
told as (
    insert into pgbroker.parent_ending (job_id)
    select id
    from target
    where exists (
        select from pgbroker.job_dependency where depends_on_job_id = target.id and depends_on_job_id is not null
        offset 0
    )
)
select id, run_group_id from target;


-- name: add_missing_dependency_updates
-- purpose: add dependency updates for the finished or missing parents of blocked jobs
-- params:  ids bigint[] (blocked jobs), again boolean (add one even if the parent already has one)
-- returns: the number of updates added
-- index:   job_dependency_child
-- "offset 0" makes the planner look up each row instead of scanning a whole table.
with edge as materialized (
    select distinct depends_on_job_id, depends_on_group_id, callback
    from pgbroker.job_dependency
    where job_id = any (%(ids)s::bigint[]) and not satisfied and failed_at is null
),
told as (
    insert into pgbroker.parent_ending (job_id, run_group_id)
    select distinct depends_on_job_id, depends_on_group_id
    from edge
    where (
        depends_on_job_id is not null
        and not exists (select from pgbroker.job where job.id = edge.depends_on_job_id
            offset 0
        )
        and (
            %(again)s::boolean
            or not exists (select from pgbroker.parent_ending where job_id = edge.depends_on_job_id
            offset 0
        )
        )
    ) or (
        depends_on_group_id is not null
        and (
            %(again)s::boolean
            or not exists (select from pgbroker.parent_ending where run_group_id = edge.depends_on_group_id
            offset 0
        )
        )
        and not exists (
            select from pgbroker.run_group
            where run_group.id = edge.depends_on_group_id
              and case when callback is not distinct from {{ callback.ended }} then ended_at is null else state = {{ group.open }} end
            offset 0
        )
    )
    returning 1
)
select count(*) from told;


-- name: find_existing_groups
-- purpose: find which of these groups exist, to distinguish locked groups from deleted ones
-- params:  ids bigint[]
-- returns: id
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[]);


-- name: find_open_parents
-- purpose: read the unsatisfied parents of jobs, and their states
-- params:  ids bigint[]
-- returns: job_id, parent_job_id, parent_group_id, callback, parent_state, parent_type (name), group_name, group_state
--          (a state is null if the parent doesn't exist)
-- index:   job_dependency_child
select
    edge.job_id, edge.depends_on_job_id, edge.depends_on_group_id, edge.callback, parent.state, parent.job_type,
    parent_group.name, parent_group.state
from pgbroker.job_dependency as edge
left join lateral (
    select state, (select name from pgbroker.job_type where job_type.id = job_type_id) as job_type
    from (
        select state, job_type_id from pgbroker.job where job.id = edge.depends_on_job_id
        union all
        select state, job_type_id from pgbroker.archived_job where archived_job.id = edge.depends_on_job_id
    ) as either
    offset 0
) as parent on true
left join lateral (
    select name, state from pgbroker.run_group where run_group.id = edge.depends_on_group_id
    offset 0
) as parent_group on true
where edge.job_id = any (%(ids)s::bigint[])
  and not edge.satisfied
  and num_nonnulls(edge.depends_on_job_id, edge.depends_on_group_id) = 1;


-- name: find_parent_states
-- purpose: read the states of live or finished parent jobs
-- params:  ids bigint[]
-- returns: id, state (null: it doesn't exist), culprit_id (of a finished job), job_type (name)
-- index:   job_pkey, archived_job_pkey
-- One statement, so that a job that moves between the tables is seen in exactly one of them.
select
    parent.id,
    coalesce(done.state, live.state),
    done.culprit_id,
    (select name from pgbroker.job_type where job_type.id = coalesce(done.job_type_id, live.job_type_id)) as job_type
from unnest(%(ids)s::bigint[]) as parent (id)
left join lateral (
    select state, job_type_id
    from pgbroker.job
    where job.id = parent.id
    offset 0
) as live on true
left join lateral (
    select state, job_type_id, culprit_id
    from pgbroker.archived_job
    where archived_job.id = parent.id
    offset 0
) as done on true;


-- name: lock_blocked_jobs
-- purpose: lock blocked jobs before their edges are updated
-- params:  ids bigint[]
-- returns: id
-- locks:   job rows by id, skipping those locked by a new dependency, an action or a release
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
order by id
for update skip locked;


-- name: lock_edges
-- purpose: lock edges for an update, after their jobs
-- params:  ids bigint[]
-- returns: id, satisfied, has_failed
-- locks:   the edges by id, skipping those that an acknowledgement is satisfying, because it may wait for a job that
--          the caller has locked
-- index:   job_dependency_pkey
select id, satisfied, failed_at is not null
from pgbroker.job_dependency
where id = any (%(ids)s::bigint[])
order by id
for update skip locked;


-- name: try_lock_parent_groups
-- purpose: keep the states of run groups from changing while their dependents are updated
-- params:  ids bigint[]
-- returns: id, name, state, has_ended, culprit_id, reason
-- locks:   group rows by id, shared, skipping those that are being aggregated
-- index:   run_group_pkey
select id, name, state, ended_at is not null, culprit_id, reason
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for share skip locked;
