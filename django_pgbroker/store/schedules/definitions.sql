-- The SQL for definitions.py: find, create and change schedules, in the caller's transaction.


-- name: find_schedules
-- purpose: find schedules by id or by name
-- params:  id bigint, name text (one of the two is null), tenant text (or null)
-- returns: id, tenant_id, tenant, name, definition as text, is_enabled, owner, removed_at, counts_from, next_run_at, now
-- index:   schedule_pkey, schedule_name_key, tenant_pkey, tenant_name_key
select
    schedule.id, schedule.tenant_id, tenant.name, schedule.name, schedule.definition::text, schedule.is_enabled,
    schedule.owner, schedule.removed_at, schedule.counts_from, schedule.next_run_at, pgbroker.clock() as now
from pgbroker.tenant
join pgbroker.schedule on schedule.tenant_id = tenant.id
where (%(id)s::bigint is null or schedule.id = %(id)s::bigint)
    and (%(name)s::text is null or schedule.name = %(name)s::text)
    and (%(tenant)s::text is null or tenant.name = %(tenant)s::text)
order by tenant.name
limit 20;


-- name: lock_schedule
-- purpose: lock and read one schedule
-- params:  id bigint
-- returns: id, tenant_id, tenant, name, definition as text, is_enabled, owner, removed_at, counts_from, next_run_at, now
-- locks:   the schedule, for no key update, waiting if it is locked
-- index:   schedule_pkey
select
    schedule.id, schedule.tenant_id, tenant.name, schedule.name, schedule.definition::text, schedule.is_enabled,
    schedule.owner, schedule.removed_at, schedule.counts_from, schedule.next_run_at, pgbroker.clock() as now
from pgbroker.schedule
join pgbroker.tenant on tenant.id = schedule.tenant_id
where schedule.id = %(id)s::bigint
for no key update of schedule;


-- name: create_schedule
-- purpose: store a schedule
-- params:  tenant, name text; definition jsonb; is_enabled boolean; owner, created_by text (or null); counts_from,
--          next_run_at timestamptz
-- returns: id, tenant_id; no row when the tenant does not exist
-- locks:   the new row; waits for a transaction that is inserting the same name
-- index:   tenant_name_key
insert into pgbroker.schedule (
    tenant_id, name, definition, is_enabled, disabled_at, disabled_by, owner, created_by, counts_from, next_run_at, wake_at
)
select
    id, %(name)s::text, %(definition)s::jsonb, %(is_enabled)s::boolean,
    case when not %(is_enabled)s::boolean then pgbroker.clock() end,
    case when not %(is_enabled)s::boolean then %(created_by)s::text end, %(owner)s::text, %(created_by)s::text,
    %(counts_from)s::timestamptz, %(next_run_at)s::timestamptz, %(next_run_at)s::timestamptz
from pgbroker.tenant
where name = %(tenant)s::text
returning id, tenant_id;


-- name: change_schedule
-- purpose: replace a schedule's definition and its next run time
-- params:  id bigint; definition jsonb; counts_from, next_run_at timestamptz
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set definition = %(definition)s::jsonb,
    counts_from = %(counts_from)s::timestamptz,
    next_run_at = %(next_run_at)s::timestamptz,
    wake_at = %(next_run_at)s::timestamptz,
    failures = 0,
    failed_at = null,
    failure = null,
    updated_at = pgbroker.clock()
where id = %(id)s::bigint;


-- name: enable_schedule
-- purpose: enable a schedule, counting occurrences from the given time
-- params:  id bigint; counts_from, next_run_at timestamptz
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set is_enabled = true,
    disabled_at = null,
    disabled_by = null,
    disabled_reason = null,
    counts_from = %(counts_from)s::timestamptz,
    next_run_at = %(next_run_at)s::timestamptz,
    wake_at = %(next_run_at)s::timestamptz,
    failures = 0,
    failed_at = null,
    failure = null,
    updated_at = pgbroker.clock()
where id = %(id)s::bigint;


-- name: disable_schedule
-- purpose: disable a schedule
-- params:  id bigint; disabled_by, reason text (or null)
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set is_enabled = false,
    disabled_at = pgbroker.clock(),
    disabled_by = %(disabled_by)s::text,
    disabled_reason = %(reason)s::text,
    updated_at = pgbroker.clock()
where id = %(id)s::bigint;


-- name: delete_schedule
-- purpose: delete a schedule; maintenance deletes its occurrences later
-- params:  id bigint
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
delete from pgbroker.schedule
where id = %(id)s::bigint;


-- name: find_occurrences
-- purpose: find which of these times already have a created occurrence
-- params:  schedule_id bigint, instants timestamptz[] (unique)
-- returns: scheduled_for
-- index:   schedule_run_occurrence_key
select scheduled_for
from unnest(%(instants)s::timestamptz[]) as instant
cross join lateral (
    select scheduled_for
    from pgbroker.schedule_run
    where schedule_id = %(schedule_id)s::bigint and scheduled_for = instant and state = {{ occurrence.made }}
    offset 0
) as made
order by scheduled_for;


-- name: lock_schedule_owner
-- purpose: let one transaction at a time sync the schedules of a code base
-- params:  owner text
-- locks:   an advisory lock of the owner, until the end of the transaction
select pg_advisory_xact_lock(hashtextextended('django_pgbroker schedules of ' || %(owner)s::text, 0));


-- name: lock_declared_schedules
-- purpose: lock the schedules that a code base owns, and those with a name that it declares
-- params:  owner text; by position: tenants text[], names text[]
-- returns: id, tenant_id, tenant, name, definition as text, is_enabled, owner, removed_at, counts_from, next_run_at, now
-- locks:   the schedules, for no key update, waiting for locked rows
-- index:   schedule_pkey
select
    schedule.id, schedule.tenant_id, tenant.name, schedule.name, schedule.definition::text, schedule.is_enabled,
    schedule.owner, schedule.removed_at, schedule.counts_from, schedule.next_run_at, pgbroker.clock() as now
from pgbroker.schedule
join pgbroker.tenant on tenant.id = schedule.tenant_id
where schedule.owner = %(owner)s::text
    or (tenant.name, schedule.name) in (
        select tenant, name
        from unnest(%(tenants)s::text[], %(names)s::text[]) as wanted (tenant, name)
    )
order by schedule.id
for no key update of schedule;


-- name: try_lock_declared_schedules
-- purpose: like lock_declared_schedules, but report locked schedules instead of waiting for them
-- params:  owner text; by position: tenants text[], names text[]
-- returns: id, tenant_id, tenant, name, definition as text, is_enabled, owner, removed_at, counts_from, next_run_at,
--          now; the columns from definition on are null if another transaction has locked the schedule
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_pkey
select schedule.id, schedule.tenant_id, tenant.name, schedule.name, free.*
from pgbroker.schedule
join pgbroker.tenant on tenant.id = schedule.tenant_id
left join lateral (
    select
        own.definition::text, own.is_enabled, own.owner, own.removed_at, own.counts_from, own.next_run_at,
        pgbroker.clock() as now
    from pgbroker.schedule as own
    where own.id = schedule.id
    for no key update of own skip locked
) as free on true
where schedule.owner = %(owner)s::text and schedule.removed_at is null
    or (tenant.name, schedule.name) in (
        select tenant, name
        from unnest(%(tenants)s::text[], %(names)s::text[]) as wanted (tenant, name)
    )
order by schedule.id;


-- name: remove_schedule
-- purpose: mark a schedule as removed, because its code base no longer declares it
-- params:  id bigint
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set removed_at = pgbroker.clock(), updated_at = pgbroker.clock()
where id = %(id)s::bigint;


-- name: restore_schedule
-- purpose: restore a removed schedule that is declared again, counting occurrences from the given time
-- params:  id bigint; definition jsonb; counts_from, next_run_at timestamptz
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set removed_at = null,
    definition = %(definition)s::jsonb,
    counts_from = %(counts_from)s::timestamptz,
    next_run_at = %(next_run_at)s::timestamptz,
    wake_at = %(next_run_at)s::timestamptz,
    failures = 0,
    failed_at = null,
    failure = null,
    updated_at = pgbroker.clock()
where id = %(id)s::bigint;


-- name: rename_schedule
-- purpose: rename a schedule after its job type
-- params:  id bigint, name text
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set name = %(name)s::text, updated_at = pgbroker.clock()
where id = %(id)s::bigint;
