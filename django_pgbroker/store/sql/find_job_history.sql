-- purpose: read a live or finished job with its payload and its executions, in one snapshot
-- params:  id bigint
-- returns: a row per execution, oldest first, or one row if there is none: state, job_type, created_at, finished_at,
--          reason, version, arguments (json text), headers (json text), correlation_id, worker_id and leased_at of a
--          running job; then of the execution: worker_id, leased_at, outcome, error_class, traceback; no row
--          when the job is unknown
-- moves:
-- locks:   none
-- index:   job_pkey
select
    found.state,
    (select name from pgbroker.job_type where job_type.id = found.job_type_id) as job_type,
    found.created_at, found.finished_at, found.reason, found.version,
    case when row_number() over (order by execution.lease_token) = 1 then found.arguments::text end as arguments,
    found.headers::text, found.correlation_id, found.worker_id, found.leased_at,
    execution.worker_id, execution.leased_at, execution.outcome, execution.error_class,
    coalesce(execution.traceback, execution.error_message) as traceback
from (
    select
        state, job_type_id, created_at, null::timestamptz as finished_at, null as reason, version, arguments, headers,
        correlation_id, worker_id, leased_at
    from pgbroker.job
    cross join lateral (
        select version, arguments, headers, correlation_id from pgbroker.job_payload where job_id = job.id offset 0
    ) as payload
    where id = %(id)s::bigint
    union all
    select state, job_type_id, created_at, finished_at, reason, version, arguments, headers, correlation_id, null, null
    from pgbroker.archived_job
    where id = %(id)s::bigint
    limit 1
) as found
left join pgbroker.execution on execution.job_id = %(id)s::bigint
order by execution.lease_token;
