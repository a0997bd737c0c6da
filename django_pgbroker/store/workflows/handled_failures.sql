-- The SQL for handled_failures.py: keep a redrive from continuing work whose failure has been handled.


-- name: find_lost_step_failures
-- purpose: find the finished jobs that had saved a step's failure, before a cancellation or an edit deleted their steps
-- params:  ids bigint[]
-- returns: id
-- index:   archived_job_pkey, job_step_pkey
-- The subquery hides the array's length. Without statistics, the planner would read the whole partition for 500 IDs.
select id
from pgbroker.archived_job
where id = any ((select %(ids)s::bigint[])::bigint[])
  and headers ? 'pgbroker.failed_step'
  and not exists (
      select from pgbroker.job_step where job_step.job_id = archived_job.id and starts_with(name, chr(9)) offset 0
  );


-- name: find_resumed_work
-- purpose: find what a redrive of these jobs resumes: the run groups around them, the jobs that were cancelled because
--          of either, and so on. A run group's ID is negated.
-- params:  ids bigint[]
-- returns: the job or group that resumes the next column (0 for the given jobs), the resumed job or group, whether that
--          is a group with an on_failed
-- index:   archived_job_pkey, run_group_pkey, job_dependency_parent, job_dependency_group
with recursive resumed (source, node) as (
    select 0::bigint, id from unnest(%(ids)s::bigint[]) as id
    union
    select resumed.node, next.node
    from resumed
    -- Under row-level security, an index can't evaluate a negation.
    cross join lateral (select -resumed.node as group_id offset 0) as own
    cross join lateral (
        (select -run_group_id from pgbroker.archived_job where resumed.node > 0 and id = resumed.node offset 0)
        union all
        (select -parent_id from pgbroker.run_group where resumed.node < 0 and id = own.group_id offset 0)
        union all
        (
            select case when failed_at is not null and on_failure = {{ on_failure.cancel }} then job_id end
            from pgbroker.job_dependency
            where resumed.node > 0 and depends_on_job_id = resumed.node and depends_on_job_id is not null
            offset 0
        )
        union all
        (
            select case
                when failed_at is not null and on_failure = {{ on_failure.cancel }}
                    and callback is distinct from {{ callback.failed }}
                then job_id
            end
            from pgbroker.job_dependency
            where resumed.node < 0 and depends_on_group_id = own.group_id and depends_on_group_id is not null
            offset 0
        )
    ) as next (node)
    where next.node is not null
)
select source, node, node < 0 and exists (
    select
    from pgbroker.job_dependency
    where depends_on_group_id = own.group_id and depends_on_group_id is not null and callback = {{ callback.failed }}
    offset 0
)
from resumed
cross join lateral (select -node as group_id offset 0) as own;


-- name: lock_resumed_groups
-- purpose: keep run groups from failing, and their callbacks from being triggered, until a redrive has reopened them
-- params:  ids bigint[]
-- returns: id
-- locks:   group rows by id, waiting for an aggregation or a dependency update
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for no key update;


-- name: find_handled_groups
-- purpose: find the run groups that have triggered their on_failed. The caller has locked them in an earlier statement.
-- params:  ids bigint[]
-- returns: id, name
-- index:   run_group_pkey, job_dependency_group
select id, name
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
  and exists (
      select
      from pgbroker.job_dependency as edge
      where depends_on_group_id = run_group.id and depends_on_group_id is not null and {{ is_triggered_on_failed(edge) }}
      offset 0
  );


-- name: forget_step_failures
-- purpose: delete the saved failures of the steps of redriven jobs
-- params:  ids bigint[]
-- locks:   the steps and payloads; the caller has just inserted their jobs
-- index:   job_step_pkey, job_payload_pkey
with forgotten as (
    delete from pgbroker.job_step where job_id = any (%(ids)s::bigint[]) and starts_with(name, chr(9))
)
update pgbroker.job_payload
set headers = nullif(headers - 'pgbroker.failed_step', '{}')
where job_id = any (%(ids)s::bigint[]) and headers ? 'pgbroker.failed_step';
