-- The SQL for dependents.py: update dependent jobs when a parent finishes or is redriven.


-- name: release_dependents
-- purpose: unblock the jobs whose last unmet parent is among the given ones. This is a separate statement so that its
--          snapshot includes every edge committed before the parents were locked.
-- params:  ids bigint[] (jobs that have just completed), most bigint (edges, to keep the poll cycle short)
-- returns: each queue that has new pending jobs with the IDs of its unblocked jobs, and null with the ID of each parent
--          that got a dependency update
-- moves:   blocked -> pending | scheduled
-- locks:   blocked jobs by id, then edges, skipping locked rows, so that a caller's transaction never blocks a worker
-- index:   job_dependency_parent, job_pkey
-- If an edge or its job is locked, or there may be more edges, a dependency update is added for maintenance to finish.
with edge as materialized (
    select id, job_id, depends_on_job_id
    from pgbroker.job_dependency
    where depends_on_job_id = any (%(ids)s::bigint[])
      and depends_on_job_id is not null
      and not satisfied
    limit %(most)s::bigint
),
met as materialized (
    select edge.*
    from edge
    cross join lateral (
        select
        from pgbroker.archived_job
        where archived_job.id = edge.depends_on_job_id
          and state = {{ job.completed }}
          and finished_at > pgbroker.clock() - interval '1 hour'
          and finished_at <= pgbroker.clock()
        offset 0
    ) as parent
),
child as materialized (
    select id
    from pgbroker.job
    where id = any (array(select job_id from met)) and {{ is_blocked }}
    order by id
    for no key update skip locked
),
live as materialized (
    select id
    from pgbroker.job
    where id = any (array(select job_id from met))
),
free as materialized (
    select id
    from pgbroker.job_dependency
    where id = any (array(
        select met.id
        from met
        where met.job_id in (select child.id from child) or met.job_id not in (select live.id from live)
    ))
      and not satisfied
    order by id
    for update skip locked
),
noted as (
    insert into pgbroker.parent_ending (job_id)
    select id
    from unnest(%(ids)s::bigint[]) as id
    where (select count(*) from edge) >= %(most)s::bigint
       or id in (select met.depends_on_job_id from met where met.id not in (select free.id from free))
    returning job_id
),
satisfied as (
    update pgbroker.job_dependency
    set satisfied = true
    where id = any (array(select id from free))
    returning job_id
),
lowered as materialized (
    select coalesce(array_agg(job_id order by job_id), '{}') as job_ids, coalesce(array_agg(edges order by job_id), '{}') as edges
    from (select job_id, count(*)::int as edges from satisfied group by job_id) as counted
),
moved as (
    update pgbroker.job
    set unmet = unmet - (select edges from lowered)[width_bucket(id, (select job_ids from lowered))],
        {{ unblock_unless(unmet - (select edges from lowered)[width_bucket(id, (select job_ids from lowered))] > 0) }}
    where id = any ((select job_ids from lowered)::bigint[]) and id = any (array(select id from child))
    returning id, queue_id, state
)
select (select name from pgbroker.queue where queue.id = moved.queue_id), array_agg(id)
from moved
where state <> {{ job.blocked }} and {{ note_pending_jobs(array(select id from moved where state = {{ job.pending }})) }}
group by queue_id
having bool_or(state = {{ job.pending }})
union all
select null, array[job_id] from noted;


-- name: lock_dependency_updates
-- purpose: lock the next dependency updates, oldest first
-- params:  after bigint (the ID to start after), batch bigint
-- returns: id, job_id, run_group_id, told_to
-- locks:   the updates by id, skipping locked rows
-- index:   parent_ending_pkey
select id, job_id, run_group_id, told_to
from pgbroker.parent_ending
where id > %(after)s::bigint
order by id
limit %(batch)s::bigint
for update skip locked;


-- name: lock_dependency_updates_of
-- purpose: lock the dependency updates of the given jobs and run groups
-- params:  job_ids bigint[], group_ids bigint[], batch bigint
-- returns: id, job_id, run_group_id, told_to
-- locks:   the updates by id, skipping locked rows
-- index:   parent_ending_job, parent_ending_group
select id, job_id, run_group_id, told_to
from pgbroker.parent_ending
where id = any (array(
    select id from pgbroker.parent_ending where job_id = any (%(job_ids)s::bigint[]) and job_id is not null
    union all
    select id
    from pgbroker.parent_ending
    where run_group_id = any (%(group_ids)s::bigint[]) and run_group_id is not null
))
order by id
limit %(batch)s::bigint
for update skip locked;


-- name: find_late_edges
-- purpose: find edges whose deadline has passed, the longest overdue first
-- params:  batch bigint
-- returns: id, child, on_failure, reason, signal, wanted, parent_job_id, parent_group_id
-- index:   job_dependency_deadline
-- An edge whose parent has a pending dependency update is left to that update, because the parent may have completed in
-- time.
-- An edge whose signal was sent in time is left to the signal sweeper.
select id, job_id, on_failure, reason, signal, wanted::text, depends_on_job_id, depends_on_group_id
from pgbroker.job_dependency as edge
where deadline_at is not null
  and not satisfied
  and failed_at is null
  and deadline_at <= (select pgbroker.clock())
  and not exists (select from pgbroker.parent_ending where job_id = edge.depends_on_job_id offset 0)
  and not exists (select from pgbroker.parent_ending where run_group_id = edge.depends_on_group_id offset 0)
  and not exists (
      select
      from pgbroker.signal
      where signal.tenant_id = edge.tenant_id and signal.name = edge.signal and signal.sent_at <= edge.deadline_at
      offset 0
  )
order by deadline_at, id
limit %(batch)s::bigint;


-- name: close_late_edges
-- purpose: mark the overdue edges of finished jobs as failed, so that they aren't found again; a redrive reopens them
-- params:  ids bigint[], reason text
-- returns: id
-- locks:   the edges, which the caller has locked
-- index:   job_dependency_pkey, job_pkey
-- The caller has checked "not satisfied and failed_at is null". Here, it would let the planner scan the index of all
-- deadlines.
update pgbroker.job_dependency as edge
set failed_at = pgbroker.clock(), reason = %(reason)s::text
where id = any (%(ids)s::bigint[])
  and deadline_at <= pgbroker.clock()
  and not exists (select from pgbroker.job where job.id = edge.job_id offset 0)
returning id;


-- name: try_lock_archived_parents
-- purpose: keep finished jobs from being redriven while their dependents are updated
-- params:  ids bigint[]
-- returns: id
-- locks:   archived rows by id, shared, skipping those that are being redriven
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[])
order by id
for key share skip locked;


-- name: find_edges_of_groups
-- purpose: find the edges to update after run groups finish or reopen, ordered by dependent job
-- params:  notices bigint[] (dependency updates), and by the same position: parents bigint[], told_to bigint[] (the
--          last dependent that was updated), opens boolean[] (include waiting edges), fails boolean[] (include failed
--          edges); batch bigint
-- returns: notice, id, child, callback, on_failure, satisfied, has_failed, is_late, reason
-- index:   job_dependency_group
-- The array and the two sort columns select the index. The planner would otherwise use another one if the table seems
-- empty.
-- An edge that is both failed and satisfied was met after its job was cancelled, so that job is restored.
select notice.id, edge.*
from unnest(
    %(notices)s::bigint[], %(parents)s::bigint[], %(told_to)s::bigint[], %(opens)s::boolean[], %(fails)s::boolean[]
) as notice (id, parent, told_to, takes_open, takes_failed)
cross join lateral (
    select
        id, job_id, callback, on_failure, satisfied, failed_at is not null,
        coalesce(deadline_at <= pgbroker.clock(), false), reason
    from pgbroker.job_dependency
    where depends_on_group_id is not null
      and depends_on_group_id = any (array[notice.parent])
      and job_id > notice.told_to
      and case
          when failed_at is null then notice.takes_open and not satisfied
          else notice.takes_failed and (not satisfied or on_failure = {{ on_failure.cancel }})
      end
    order by depends_on_group_id, job_id
    limit %(batch)s::bigint
) as edge
limit %(batch)s::bigint;


-- name: find_edges_of_jobs
-- purpose: find the edges to update after jobs finish or are redriven, ordered by dependent job
-- params:  notices bigint[] (dependency updates), and by the same position: parents bigint[], told_to bigint[] (the
--          last dependent that was updated), opens boolean[] (include waiting edges), fails boolean[] (include failed
--          edges); batch bigint
-- returns: notice, id, child, callback, on_failure, satisfied, has_failed, is_late, reason
-- index:   job_dependency_parent
-- The array and the two sort columns select the index. The planner would otherwise use another one if the table seems
-- empty.
-- An edge that is both failed and satisfied was met after its job was cancelled, so that job is restored.
select notice.id, edge.*
from unnest(
    %(notices)s::bigint[], %(parents)s::bigint[], %(told_to)s::bigint[], %(opens)s::boolean[], %(fails)s::boolean[]
) as notice (id, parent, told_to, takes_open, takes_failed)
cross join lateral (
    select
        id, job_id, callback, on_failure, satisfied, failed_at is not null,
        coalesce(deadline_at <= pgbroker.clock(), false), reason
    from pgbroker.job_dependency
    where depends_on_job_id is not null
      and depends_on_job_id = any (array[notice.parent])
      and job_id > notice.told_to
      and case
          when failed_at is null then notice.takes_open and not satisfied
          else notice.takes_failed and (not satisfied or on_failure = {{ on_failure.cancel }})
      end
    order by depends_on_job_id, job_id
    limit %(batch)s::bigint
) as edge
limit %(batch)s::bigint;


-- name: finish_dependency_updates
-- purpose: delete the finished dependency updates, and save the positions of the others
-- params:  done bigint[], ids bigint[] (sorted, unique), and by the same position: told_to bigint[]
-- locks:   the updates, which the caller has locked
-- index:   parent_ending_pkey
with struck as (
    delete from pgbroker.parent_ending
    where id = any (%(done)s::bigint[])
)
update pgbroker.parent_ending
set told_to = (%(told_to)s::bigint[])[width_bucket(id, %(ids)s::bigint[])]
where id = any (%(ids)s::bigint[]);
