-- The SQL for signals.py: send and read signals, and satisfy the edges that wait for them.


-- name: lock_signals
-- purpose: serialize sending a signal with starting to wait for it, so that one of the two transactions sees the other
-- params:  tenant text; names text[]; is_sending boolean; most int (signal locks that a transaction may hold)
-- returns: one row for each lock that is held now
-- locks:   advisory locks of the transaction in the order of their keys, exclusive to send and shared to wait for a
--          signal; waits for each
with wanted as materialized (
    select distinct hashtextextended(concat_ws(' ', 'pgbroker.signal', %(tenant)s::text, given.name), 0) as key
    from unnest(%(names)s::text[]) as given (name)
),
{{ allowed_locks('pgbroker.signal_locks', %(most)s::int) }}
select case when %(is_sending)s::boolean then pg_advisory_xact_lock(key) else pg_advisory_xact_lock_shared(key) end
from (select key from allowed order by key offset 0) as sorted;


-- name: find_edges_of_sent_signals
-- purpose: find edges that still wait for one of these signals although it was sent
-- params:  tenant text; names text[]; batch int
-- returns: id
-- index:   tenant_name_key, signal_name_key, job_dependency_signal
select edge.id
from unnest(%(names)s::text[]) as given (name)
cross join lateral (
    select tenant_id, name
    from pgbroker.signal
    where signal.tenant_id = (select id from pgbroker.tenant where name = %(tenant)s::text) and signal.name = given.name
    offset 0
) as sent
cross join lateral (
    select id
    from pgbroker.job_dependency
    where tenant_id = sent.tenant_id and signal = sent.name and not satisfied and failed_at is null
    limit %(batch)s::int
) as edge
limit %(batch)s::int;


-- name: add_signal
-- purpose: store a signal, unless it was already sent
-- params:  tenant, name text; payload, types jsonb; sent_by text (or null)
-- returns: id of the tenant, whether the signal is new; no row when the tenant does not exist
-- locks:   the new row
-- index:   tenant_name_key
with owner as materialized (
    select id
    from pgbroker.tenant
    where name = %(tenant)s
),
stored as (
    insert into pgbroker.signal (tenant_id, name, payload, payload_types, sent_by)
    select owner.id, %(name)s::text, %(payload)s::jsonb, %(types)s::jsonb, %(sent_by)s::text
    from owner
    on conflict (tenant_id, name) do nothing
    returning id
)
select owner.id, exists (select from stored)
from owner;


-- name: find_signal_edges
-- purpose: find the edges that wait for one signal
-- params:  tenant_id bigint; name text; batch int
-- returns: id
-- index:   job_dependency_signal
select id
from pgbroker.job_dependency
where tenant_id = %(tenant_id)s::bigint
  and signal = %(name)s::text
  and not satisfied
  and failed_at is null
limit %(batch)s::int;


-- name: find_missed_signals
-- purpose: find edges that still wait for a sent signal, among a bounded number of awaited signal names
-- params:  after_tenant_id bigint, after_name text (where the previous scan ended; 0 and '' at first); names int; batch
--          int
-- returns: tenant_id and name of each signal checked, and the ID of an edge to satisfy (or null)
-- index:   job_dependency_signal, signal_name_key
-- A loose index scan: one step per name, however many jobs wait for it.
with recursive waited as (
    (
        select tenant_id, signal, 1 as number
        from pgbroker.job_dependency
        where (tenant_id, signal) > (%(after_tenant_id)s::bigint, %(after_name)s::text)
          and signal is not null
          and not satisfied
          and failed_at is null
        order by tenant_id, signal
        limit 1
    )
    union all
    select next.tenant_id, next.signal, waited.number + 1
    from waited
    cross join lateral (
        select tenant_id, signal
        from pgbroker.job_dependency
        where (job_dependency.tenant_id, job_dependency.signal) > (waited.tenant_id, waited.signal)
          and signal is not null
          and not satisfied
          and failed_at is null
        order by tenant_id, signal
        limit 1
    ) as next
    where waited.number < %(names)s::int
)
select waited.tenant_id, waited.signal, missed.id
from waited
left join lateral (
    select edge.id
    from pgbroker.job_dependency as edge
    where edge.tenant_id = waited.tenant_id
      and edge.signal = waited.signal
      and not edge.satisfied
      and edge.failed_at is null
      and exists (
          select
          from pgbroker.signal
          where signal.tenant_id = waited.tenant_id and signal.name = waited.signal
          offset 0
      )
    limit %(batch)s::int
) as missed on true
order by waited.tenant_id, waited.signal;


-- name: find_awaited_signals
-- purpose: list a bounded number of signals that jobs are waiting for, with their job counts and earliest deadlines
-- params:  after_tenant_id bigint, after_name text (where the previous page ended; 0 and '' at first); names int; most
--          int (edges counted per name)
-- returns: tenant_id, tenant (its name), name, edges (up to most), nearest deadline among those, shortest deadline
--          that hasn't started (in seconds)
-- index:   job_dependency_signal
-- A loose index scan: one step per name, however many jobs wait for it.
with recursive waited as (
    (
        select tenant_id, signal, 1 as number
        from pgbroker.job_dependency
        where (tenant_id, signal) > (%(after_tenant_id)s::bigint, %(after_name)s::text)
          and signal is not null
          and not satisfied
          and failed_at is null
        order by tenant_id, signal
        limit 1
    )
    union all
    select next.tenant_id, next.signal, waited.number + 1
    from waited
    cross join lateral (
        select tenant_id, signal
        from pgbroker.job_dependency
        where (job_dependency.tenant_id, job_dependency.signal) > (waited.tenant_id, waited.signal)
          and signal is not null
          and not satisfied
          and failed_at is null
        order by tenant_id, signal
        limit 1
    ) as next
    where waited.number < %(names)s::int
)
select
    waited.tenant_id, (select tenant.name from pgbroker.tenant where tenant.id = waited.tenant_id) as tenant,
    waited.signal, counted.edges, counted.deadline_at, counted.unstarted_seconds
from waited
cross join lateral (
    select count(*)::int as edges, min(deadline_at) as deadline_at,
        min(deadline_seconds) filter (where deadline_at is null) as unstarted_seconds
    from (
        select deadline_at, deadline_seconds
        from pgbroker.job_dependency as edge
        where edge.tenant_id = waited.tenant_id
          and edge.signal = waited.signal
          and not edge.satisfied
          and edge.failed_at is null
        limit %(most)s::int
    ) as awaited_jobs
) as counted
order by waited.tenant_id, waited.signal;


-- name: satisfy_edges
-- purpose: satisfy edges, and unblock the jobs that have no other unmet dependencies
-- params:  ids bigint[] (of edges)
-- returns: how many edges were satisfied, and the names of the queues that have new pending jobs
-- moves:   blocked -> pending | scheduled
-- locks:   edges by id, then job rows by id, skipping locked rows, which maintenance finds later
-- index:   job_dependency_pkey, job_pkey
with edge as materialized (
    select id, job_id
    from pgbroker.job_dependency
    where id = any (%(ids)s::bigint[]) and not satisfied and failed_at is null
    order by id
    for no key update skip locked
),
child as materialized (
    select id
    from pgbroker.job
    where id = any (array(select job_id from edge))
    order by id
    for no key update skip locked
),
-- The edges of live jobs that another transaction has locked.
busy as materialized (
    select edge.id
    from edge
    where job_id <> all (coalesce((select array_agg(id) from child), '{}'))
      and exists (select from pgbroker.job where job.id = edge.job_id offset 0
)
),
satisfied as (
    update pgbroker.job_dependency
    set satisfied = true
    where id = any (array(select id from edge where id <> all (coalesce((select array_agg(id) from busy), '{}'))))
    returning job_id
),
lowered as materialized (
    select
        count(*) as jobs,
        coalesce(sum(edges), 0) as edges_in_all,
        coalesce(array_agg(job_id order by job_id), '{}') as job_ids,
        coalesce(array_agg(edges order by job_id), '{}') as edges
    from (select job_id, count(*)::int as edges from satisfied group by job_id) as each_job
),
moved as (
    update pgbroker.job
    set unmet = unmet - (select edges from lowered)[width_bucket(id, (select job_ids from lowered))],
        {{ unblock_unless(unmet - (select edges from lowered)[width_bucket(id, (select job_ids from lowered))] > 0) }}
    where id = any (array(select id from child where id = any ((select job_ids from lowered)::bigint[]))) and state = {{ job.blocked }}
    returning queue_id, state
)
select
    (select edges_in_all from lowered)::int,
    coalesce(
        (
            select array_agg(distinct queue.name)
            from moved
            cross join lateral (select name from pgbroker.queue where queue.id = moved.queue_id offset 0
) as queue
            where moved.state = {{ job.pending }}
        ),
        '{}'
    );


-- name: find_signals_of_job
-- purpose: read the signals that a job waited for and that were sent
-- params:  id bigint
-- returns: name, payload as text, sent_at, the payload's types as text
-- index:   job_dependency_child, signal_name_key
with edge as materialized (
    select id, tenant_id, signal
    from pgbroker.job_dependency
    where job_id = %(id)s::bigint and signal is not null
)
select edge.signal, sent.payload::text, sent.sent_at, sent.payload_types::text
from edge
cross join lateral (
    select payload, sent_at, payload_types
    from pgbroker.signal
    where signal.tenant_id = edge.tenant_id and signal.name = edge.signal
    offset 0
) as sent
order by edge.id;
