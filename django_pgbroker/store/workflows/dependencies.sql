-- The SQL for dependencies.py: find and lock parents, detect cycles, store edges and resolve deferred ones.


-- name: find_named_parents
-- purpose: resolve dependencies given by name to job and run group IDs
-- params:  tenant text; kinds smallint[] (2 a member of a run group, 3 a key, 4 a run group), names text[], groups
--          text[] (a member's group name, or null for group_id), by position; group_id bigint (or null)
-- returns: position from 1, kind, ID of a job or a group; no row for a target that doesn't exist
-- index:   job_name_member, job_name_key, run_group_name_key
with wanted as materialized (
    select position, kind, wanted.name, owner.id as tenant_id,
        case when group_name is null then %(group_id)s::bigint else (
            select id from pgbroker.run_group where run_group.tenant_id = owner.id and run_group.name = group_name
        ) end as group_id
    from pgbroker.tenant as owner
    cross join unnest(%(kinds)s::smallint[], %(names)s::text[], %(groups)s::text[])
        with ordinality as wanted (kind, name, group_name, position)
    where owner.name = %(tenant)s
)
select position, kind, found.job_id
from wanted
cross join lateral (
    select job_id
    from pgbroker.job_name
    where job_name.run_group_id = wanted.group_id and job_name.name = wanted.name
    offset 0
) as found
where kind = {{ target.member }}
union all
select position, kind, found.job_id
from wanted
cross join lateral (
    select job_id
    from pgbroker.job_name
    where job_name.tenant_id = wanted.tenant_id and job_name.run_group_id is null and job_name.name = wanted.name
    offset 0
) as found
where kind = {{ target.key }}
union all
select position, kind, found.id
from wanted
cross join lateral (
    select id
    from pgbroker.run_group
    where run_group.tenant_id = wanted.tenant_id and run_group.name = wanted.name
    offset 0
) as found
where kind = {{ target.group_name }};


-- name: lock_parents
-- purpose: lock a new job's parents and its run group until the transaction ends; find_parents then reads them, with a
--          snapshot from after the wait
-- params:  job_ids bigint[], group_ids bigint[] (the parents); group_id bigint (the job's run group, or null)
-- returns: id, name and tenant of the job's run group; nulls if it is sealed, overdue or doesn't exist
-- locks:   live rows of the jobs by id (key share), rows of the groups by id (share), the group's row (key share);
--          waits for locked rows
-- index:   job_pkey, run_group_pkey
with held_job as materialized (
    select id
    from pgbroker.job
    where id = any (%(job_ids)s::bigint[])
    order by id
    for key share
),
held_group as materialized (
    select id
    from pgbroker.run_group
    where id = any (%(group_ids)s::bigint[])
    order by id
    for share
),
own as materialized (
    select id, tenant_id, name
    from pgbroker.run_group
    where id = %(group_id)s::bigint
      and sealed_at is null
      and (seal_by is null or seal_by > pgbroker.clock())
    for key share
),
held as materialized (
    select (select count(*) from held_job) as jobs, (select count(*) from held_group) as groups
)
select own.id, own.name, (select tenant.name from pgbroker.tenant where tenant.id = own.tenant_id)
from held
left join own on true;


-- name: find_parents
-- purpose: read the states of a new job's parents, after lock_parents
-- params:  job_ids bigint[], group_ids bigint[], signals text[]; tenant text (for the signals)
-- returns: kind (0 job, 1 run group, 5 signal), id (for a signal, its position from 1), state, tenant, name (for a job,
--          its type), run_group_id; no row for a parent that doesn't exist or a signal that wasn't sent
-- index:   job_pkey, archived_job_pkey, run_group_pkey, signal_name_key
select {{ target.job }} as kind, wanted.id, found.state::int, tenant.name, job_type.name, found.run_group_id
from unnest(%(job_ids)s::bigint[]) as wanted (id)
cross join lateral (
    (
        select state, tenant_id, job_type_id, run_group_id
        from pgbroker.job
        where job.id = wanted.id
    )
    union all
    (
        select state, tenant_id, job_type_id, run_group_id
        from pgbroker.archived_job
        where archived_job.id = wanted.id
    )
    offset 0
) as found
cross join lateral (select name from pgbroker.tenant where tenant.id = found.tenant_id offset 0
) as tenant
cross join lateral (select name from pgbroker.job_type where job_type.id = found.job_type_id offset 0
) as job_type
union all
select {{ target.group }}, wanted.id, found.state::int, tenant.name, found.name, found.id
from unnest(%(group_ids)s::bigint[]) as wanted (id)
cross join lateral (
    select id, state, tenant_id, name
    from pgbroker.run_group
    where run_group.id = wanted.id
    offset 0
) as found
cross join lateral (select name from pgbroker.tenant where tenant.id = found.tenant_id offset 0
) as tenant
union all
select {{ target.signal }}, wanted.position, 1, owner.name, wanted.name, null
from pgbroker.tenant as owner
cross join unnest(%(signals)s::text[]) with ordinality as wanted (name, position)
cross join lateral (
    select
    from pgbroker.signal
    where signal.tenant_id = owner.id and signal.name = wanted.name
    offset 0
) as sent
where owner.name = %(tenant)s;


-- name: lock_dependencies_of_tenant
-- purpose: let one transaction of a tenant at a time add dependencies that could close a cycle
-- params:  tenant text; most int (tenant locks that a transaction may hold)
-- locks:   advisory locks of the transaction, waited for: the tenant's and a share of the lock of all tenants, or, beyond
--          the limit, the lock of all tenants exclusively
with wanted as (
    select hashtextextended(concat_ws(' ', 'pgbroker.cycle', %(tenant)s::text), 0) as key
),
{{ allowed_locks('pgbroker.cycle_locks', %(most)s::int) }}
select
    case
        when (select count(pg_advisory_xact_lock(key)) from allowed) > 0
            then pg_advisory_xact_lock_shared(hashtextextended('pgbroker.cycle', 0))
        else pg_advisory_xact_lock(hashtextextended('pgbroker.cycle', 0))
    end;


-- name: find_cycle
-- purpose: find a target that already depends, directly or indirectly, on this job or its run group
-- params:  job_id bigint (null: the job is new), group_id bigint (its run group, or null); target_job_ids bigint[],
--          target_group_ids bigint[]
-- returns: job_id or run_group_id of one such target, whether it is the job itself or a group that contains it; or no
--          row
-- locks:   none; the caller has the tenant's lock
-- index:   job_dependency_parent, job_dependency_group, job_pkey, archived_job_pkey, run_group_pkey
-- An archived job with an unsatisfied edge counts too, because it can be restored, and its group with it.
with recursive own as (
    select %(job_id)s::bigint as job_id, null::bigint as run_group_id
    where %(job_id)s::bigint is not null
    union
    select null, %(group_id)s::bigint
    where %(group_id)s::bigint is not null
    union
    select null, around.parent_id
    from own
    cross join lateral (
        select parent_id
        from pgbroker.run_group
        where run_group.id = own.run_group_id
        offset 0
    ) as around
    where around.parent_id is not null
),
-- Follow the edges backward, from parents to their dependents.
waiting as (
    select job_id, run_group_id, true as is_own
    from own
    union
    select next.job_id, next.run_group_id, false
    from waiting
    cross join lateral (
        select edge.job_id, null::bigint as run_group_id
        from pgbroker.job_dependency as edge
        where edge.depends_on_job_id = waiting.job_id and edge.depends_on_job_id is not null and not edge.satisfied
        union all
        select edge.job_id, null
        from pgbroker.job_dependency as edge
        where edge.depends_on_group_id = waiting.run_group_id
          and edge.depends_on_group_id is not null
          and not edge.satisfied
        union all
        select null, run_group_id from pgbroker.job where job.id = waiting.job_id
        union all
        select null, run_group_id from pgbroker.archived_job where archived_job.id = waiting.job_id
        union all
        select null, parent_id from pgbroker.run_group where run_group.id = waiting.run_group_id
        offset 0
    ) as next
    where next.job_id is not null or next.run_group_id is not null
)
select job_id, run_group_id, is_own
from waiting
where job_id = any (%(target_job_ids)s::bigint[]) or run_group_id = any (%(target_group_ids)s::bigint[])
order by is_own desc
limit 1;


-- name: link_jobs
-- purpose: store the dependencies, names and run group memberships of jobs that this transaction has just inserted
-- params:  edges jsonb, names jsonb (arrays of objects with the columns below); member_of bigint[] (the run group of each
--          new member); failed_job_ids bigint[], failed_group_ids bigint[] (parents whose outcome is still to be applied)
-- locks:   the new rows; names are taken in sorted order, waiting for a transaction that is taking the same name
-- index:   tenant_name_key
with edge as (
    insert into pgbroker.job_dependency (
        job_id, depends_on_job_id, depends_on_group_id, signal, wanted, is_deferred, satisfied, on_failure, callback,
        deadline_seconds, deadline_at, tenant_id
    )
    select
        child_id, job_id, group_id, signal, wanted, wanted is not null, is_satisfied, on_failure, callback,
        deadline_in, least(deadline_at, case when is_started then pgbroker.clock() + make_interval(secs => deadline_in) end),
        (select id from pgbroker.tenant where name = given.tenant)
    from jsonb_to_recordset(%(edges)s::jsonb) as given (
        child_id bigint, tenant text, job_id bigint, group_id bigint, signal text, wanted jsonb, is_satisfied boolean,
        on_failure smallint, callback smallint, deadline_in float8, deadline_at timestamptz, is_started boolean
    )
),
named as (
    insert into pgbroker.job_name (tenant_id, run_group_id, name, job_id)
    select (select id from pgbroker.tenant where name = given.tenant), group_id, name, job_id
    from jsonb_to_recordset(%(names)s::jsonb) as given (job_id bigint, tenant text, group_id bigint, name text)
    order by 1, 2, 3
),
counted as (
    insert into pgbroker.run_group_delta (run_group_id, members)
    select id, count(*)
    from unnest(%(member_of)s::bigint[]) as id
    group by id
)
insert into pgbroker.parent_ending (job_id, run_group_id)
select id, null::bigint from unnest(%(failed_job_ids)s::bigint[]) as id
union all
select null, id from unnest(%(failed_group_ids)s::bigint[]) as id;


-- name: find_resolvable_edges
-- purpose: find the deferred edges whose job or run group now exists, among the next ones by ID
-- params:  after bigint (an edge; 0 at first); batch int
-- returns: id and job_id of the edge, tenant, run_group_id of its job (or null), job_id or run_group_id of its target;
--          then one row with only the last edge ID scanned (or null)
-- index:   job_dependency_wanted, job_name_member, job_name_key, run_group_name_key
with looked_at as materialized (
    select id, job_id, tenant_id, wanted, wanted ->> 'key' as key, wanted ->> 'group' as group_name, wanted ->> 'name' as name
    from pgbroker.job_dependency
    where id > %(after)s::bigint
      and wanted is not null
      and not satisfied
      and failed_at is null
      and (deadline_at is null or deadline_at > (select pgbroker.clock()))
    order by id
    limit %(batch)s::int
)
select
    edge.id,
    edge.job_id,
    (select tenant.name from pgbroker.tenant where tenant.id = edge.tenant_id),
    coalesce(
        (select job.run_group_id from pgbroker.job where job.id = edge.job_id),
        (select archived_job.run_group_id from pgbroker.archived_job where archived_job.id = edge.job_id limit 1)
    ),
    found.job_id,
    found.run_group_id
from looked_at as edge
cross join lateral (
    (
        select named.job_id, null::bigint as run_group_id
        from pgbroker.job_name as named
        where edge.wanted ? 'key'
          and named.tenant_id = edge.tenant_id
          and named.run_group_id is null
          and named.name = edge.key
    )
    union all
    (
        select named.job_id, null
        from pgbroker.job_name as named
        where edge.wanted ? 'group'
          and named.run_group_id = (
              select run_group.id
              from pgbroker.run_group
              where run_group.tenant_id = edge.tenant_id and run_group.name = edge.group_name
          )
          and named.name = edge.name
    )
    union all
    (
        select null, run_group.id
        from pgbroker.run_group
        where edge.wanted ->> 'kind' = 'group'
          and run_group.tenant_id = edge.tenant_id
          and run_group.name = edge.name
    )
    offset 0
) as found
union all
select max(id), null, null, null, null, null
from looked_at;


-- name: try_lock_dependencies_of_tenant
-- purpose: like lock_dependencies_of_tenant, without waiting
-- params:  tenant text
-- returns: whether the lock was free
-- locks:   advisory locks of the transaction, never waited for
select pg_try_advisory_xact_lock(hashtextextended(concat_ws(' ', 'pgbroker.cycle', %(tenant)s::text), 0))
    and pg_try_advisory_xact_lock_shared(hashtextextended('pgbroker.cycle', 0));


-- name: try_lock_parents
-- purpose: like lock_parents, without waiting
-- params:  job_ids bigint[], group_ids bigint[]
-- returns: kind (0 job, 1 run group) and id of each locked parent; a live job without a row is locked by another
--          transaction
-- locks:   live rows of the jobs by id (key share), rows of the groups by id (share), skipping locked rows
-- index:   job_pkey, run_group_pkey
with held_job as materialized (
    select id
    from pgbroker.job
    where id = any (%(job_ids)s::bigint[])
    order by id
    for key share skip locked
),
held_group as materialized (
    select id
    from pgbroker.run_group
    where id = any (%(group_ids)s::bigint[])
    order by id
    for share skip locked
)
select {{ target.job }}, id
from held_job
union all
select {{ target.group }}, id
from held_group;


-- name: resolve_edge
-- purpose: point a deferred edge at its job or run group, which now exists
-- params:  id bigint (of the edge); job_id, run_group_id bigint (one of them); has_ended boolean (add a dependency
--          update)
-- returns: whether the job already has another edge to that target; no row if the edge is locked or gone
-- locks:   the edge, skipped if it is locked
-- index:   job_dependency_parent, job_dependency_group
with edge as materialized (
    select id, job_id
    from pgbroker.job_dependency
    where id = %(id)s::bigint and wanted is not null and not satisfied and failed_at is null
    for no key update skip locked
),
other as materialized (
    select edge.id
    from edge
    where exists (
        select
        from pgbroker.job_dependency as known
        where known.depends_on_job_id = %(job_id)s::bigint
          and known.depends_on_job_id is not null
          and known.job_id = edge.job_id
    )
    or exists (
        select
        from pgbroker.job_dependency as known
        where known.depends_on_group_id = %(run_group_id)s::bigint
          and known.depends_on_group_id is not null
          and known.job_id = edge.job_id
    )
),
tied as (
    update pgbroker.job_dependency
    set depends_on_job_id = %(job_id)s::bigint,
        depends_on_group_id = %(run_group_id)s::bigint,
        wanted = null,
        is_deferred = true
    where id = any (array(select id from edge)) and not exists (select from other)
    returning id
),
told as (
    insert into pgbroker.parent_ending (job_id, run_group_id)
    select %(job_id)s::bigint, %(run_group_id)s::bigint
    from tied
    where %(has_ended)s::boolean
)
select exists (select from other)
from edge;


-- name: reject_edge
-- purpose: expire the deadline of a deferred edge that can never be met; maintenance then fails it like any overdue
--          edge
-- params:  id bigint (of the edge), reason text
-- returns: id; no row if the edge is locked or gone
-- locks:   the edge, skipped if it is locked
-- index:   job_dependency_pkey
with edge as materialized (
    select id
    from pgbroker.job_dependency
    where id = %(id)s::bigint and wanted is not null and not satisfied and failed_at is null
    for no key update skip locked
)
update pgbroker.job_dependency
set deadline_at = pgbroker.clock(), reason = %(reason)s::text
where id = any (array(select id from edge))
returning id;
