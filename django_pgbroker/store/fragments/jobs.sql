-- Shared fragments for finding jobs, and for their order and state.


-- fragment: claim_order
-- A job's position in its queue: each point of priority moves it ahead by its ageing interval.
-- $1: when the job becomes available, $2: its priority, $3: its ageing interval in seconds
($1) - make_interval(secs => ($2) * ($3))


-- fragment: is_blocked
-- Not "state = blocked": that would let the planner scan the partial index of all blocked jobs instead of the primary key.
state not in ({{ job.pending }}, {{ job.running }}, {{ job.scheduled }}, {{ job.parked }})


-- fragment: job_exists
-- Whether a job is live or archived.
-- $1: its ID
(
    exists (select from pgbroker.job where job.id = $1 offset 0)
    or exists (select from pgbroker.archived_job where archived_job.id = $1 offset 0)
)


-- fragment: matched_columns
-- The columns that an action reads of each job it has locked.
id,
state,
(select name from pgbroker.queue where queue.id = queue_id) as queue,
(select name from pgbroker.tenant where tenant.id = tenant_id) as tenant,
(select name from pgbroker.job_type where job_type.id = job_type_id) as job_type,
priority


-- fragment: ageing
-- A job's ageing interval in seconds. A strict priority, which Celery's tasks have, gets the longest possible one.
-- $1: its priority, $2: its headers, $3: its queue's ageing_seconds, where 0 turns all priorities off
case
    when ($1) = 0 then 0
    when coalesce($2 -> 'pgbroker.strict', $2 -> 'pgbroker.celery') <> '0' then 1000000 * least($3, 1)
    else $3
end


-- fragment: job_order
-- The claim_order of the row named "job". $1: when it becomes available, $2: its priority, $3: its queue's ID
{{ claim_order($1, $2, case when ($2) = 0 then 0 else (
    select {{ ageing($2, stored.headers, queue.ageing_seconds) }}
    from pgbroker.queue
    left join lateral (select headers from pgbroker.job_payload where job_id = job.id offset 0) as stored on true
    where queue.id = $3
) end) }}


-- fragment: stored_jobs
-- The live and archived jobs with the IDs in the bigint[] $1, and their payloads.
select id, tenant_id, job_type_id, run_group_id, null::bigint as fingerprint, payload.*
from pgbroker.job
left join lateral (select arguments, headers, version from pgbroker.job_payload where job_id = job.id offset 0) as payload on true
where id = any ($1)
union all
select id, tenant_id, job_type_id, run_group_id, fingerprint, arguments, headers, version
from pgbroker.archived_job
where id = any ($1)


-- fragment: unblock_unless
-- The assignments that release a blocked job. $1: whether it still has unmet dependencies
-- It becomes due now, so that time spent blocked isn't reported as queue latency. Its claim_order stays.
state = case
    when $1 then {{ job.blocked }}
    when available_at > pgbroker.clock() then {{ job.scheduled }}
    else {{ job.pending }}
end,
available_at = case when $1 then available_at else greatest(available_at, pgbroker.clock()) end


-- fragment: unpark
-- The assignments that make a parked job pending.
state = {{ job.pending }}, parked_reason = null, parked_on = null


-- fragment: is_triggered_on_failed
-- Whether an edge is that of a run group's on_failed, and is satisfied. It then lasts as long as the group, even if
-- its job is deleted, because it keeps the group's members from being redriven by accident.
-- $1: the edge's table or alias
($1.satisfied and $1.callback is not distinct from {{ callback.failed }})
