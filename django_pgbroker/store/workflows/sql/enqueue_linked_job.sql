-- purpose: store one job that waits for others, is a member of a run group or has a name; as enqueue_timed_job, which is for
--          jobs without ties
-- params:  queue, job_type, tenant text; delay_seconds float8, run_at timestamptz (both null: now);
--          expires_seconds float8, expires_at timestamptz, deadline_seconds float8, deadline_at timestamptz (null: none);
--          priority, timeout_seconds, max_attempts, version int; arguments, headers jsonb; correlation_id, created_by text;
--          group_id bigint, name text, key text (or null); edge_job_ids bigint[] (all of these by
--          position of the edge), edge_group_ids bigint[], edge_signals text[], edge_wanted jsonb[], edge_satisfied boolean[],
--          edge_on_failure smallint[], edge_callbacks smallint[], edge_deadline_seconds float8[], edge_deadlines_at
--          timestamptz[]; failed_job_ids bigint[], failed_group_ids bigint[] (those of the edges that have ended badly)
-- returns: id, state; no row when one of the names does not exist
-- moves:   -> pending | scheduled | blocked
-- locks:   none but the new rows; a name that another transaction is about to give is waited for
-- index:   queue_name_key
with named as materialized (
    select
        queue.id as queue_id,
        queue.ageing_seconds,
        job_type.id as job_type_id,
        tenant.id as tenant_id,
        pgbroker.clock() as asked_at
    from pgbroker.queue
    cross join pgbroker.job_type
    cross join pgbroker.tenant
    where queue.name = %(queue)s and job_type.name = %(job_type)s and tenant.name = %(tenant)s
), timed as materialized (
    select
        named.*,
        greatest(asked_at, %(run_at)s::timestamptz, asked_at + make_interval(secs => %(delay_seconds)s::float8)) as available_at,
        least(%(deadline_at)s::timestamptz, asked_at + make_interval(secs => %(deadline_seconds)s::float8)) as deadline_at,
        least(%(expires_at)s::timestamptz, asked_at + make_interval(secs => %(expires_seconds)s::float8)) as expires_at
    from named
), edge as materialized (
    select *
    from unnest(
        %(edge_job_ids)s::bigint[], %(edge_group_ids)s::bigint[], %(edge_signals)s::text[], %(edge_wanted)s::jsonb[],
        %(edge_satisfied)s::boolean[], %(edge_on_failure)s::smallint[], %(edge_callbacks)s::smallint[],
        %(edge_deadline_seconds)s::float8[], %(edge_deadlines_at)s::timestamptz[]
    ) as edge (job_id, group_id, signal, wanted, satisfied, on_failure, callback, deadline_seconds, deadline_at)
), open as materialized (
    select count(*)::int as edges
    from edge
    where not satisfied
), stored as (
    insert into pgbroker.job (
        tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, expires_at, deadline_at,
        timeout_seconds, run_group_id, unmet, state, priority, max_attempts
    )
    select
        tenant_id, queue_id, job_type_id, asked_at, available_at,
        available_at - make_interval(secs => %(priority)s::int * ageing_seconds),
        coalesce(least(expires_at, deadline_at), 'infinity'), deadline_at,
        %(timeout_seconds)s::int, %(group_id)s::bigint, open.edges,
        case when open.edges > 0 then 3 when available_at <= asked_at then 0 else 2 end,
        %(priority)s::int, %(max_attempts)s::int
    from timed
    cross join open
    returning id, tenant_id, created_at, state
), paid as (
    insert into pgbroker.job_payload (job_id, version, arguments, headers, correlation_id, created_by)
    select id, %(version)s::int, %(arguments)s::jsonb, %(headers)s::jsonb, %(correlation_id)s::text, %(created_by)s::text
    from stored
), tied as (
    insert into pgbroker.job_dependency (
        job_id, depends_on_job_id, depends_on_group_id, signal, wanted, is_deferred, satisfied, on_failure, callback,
        deadline_at, tenant_id
    )
    select
        stored.id, edge.job_id, edge.group_id, edge.signal, edge.wanted, edge.wanted is not null, edge.satisfied,
        edge.on_failure, edge.callback,
        least(edge.deadline_at, stored.created_at + make_interval(secs => edge.deadline_seconds)), stored.tenant_id
    from stored
    cross join edge
), christened as (
    insert into pgbroker.job_name (tenant_id, run_group_id, name, job_id)
    select stored.tenant_id, given.run_group_id, given.name, stored.id
    from stored
    cross join (values (%(group_id)s::bigint, %(name)s::text), (null, %(key)s::text)) as given (run_group_id, name)
    where given.name is not null
), counted as (
    insert into pgbroker.run_group_delta (run_group_id, members)
    select %(group_id)s::bigint, 1
    from stored
    where %(group_id)s::bigint is not null
), told as (
    insert into pgbroker.parent_ending (job_id, run_group_id)
    select ended.job_id, ended.group_id
    from stored
    cross join (
        select id as job_id, null::bigint as group_id from unnest(%(failed_job_ids)s::bigint[]) as id
        union all
        select null, id from unnest(%(failed_group_ids)s::bigint[]) as id
    ) as ended
)
select id, state::int
from stored;
