-- These functions run with their caller's privileges until `pgbroker_dbroles apply` makes them SECURITY DEFINER, so an
-- existing GRANT ON ALL FUNCTIONS gives nobody new powers. They change pgbroker.tenants in their bodies, because only a
-- superuser can put a custom setting in a SET clause.

-- Create and attach a partition, move its rows out of the default partition, and return its name.
create function pgbroker.create_partition(parent text, wanted_name text, starts_at timestamptz, ends_at timestamptz)
returns text
language plpgsql volatile strict
set search_path = pg_catalog, pg_temp
set datestyle = 'ISO'
-- A waiting ATTACH blocks every acknowledge behind it.
set lock_timeout = '500ms'
as $$
declare
    scope text := coalesce(current_setting('pgbroker.tenants', true), '');
    stranded text := format(
        'pgbroker.%I where finished_at >= %L and finished_at < %L', parent || '_default', starts_at, ends_at
    );
    name text := wanted_name;
    number int := 1;
    has_rows boolean;
    inherited record;
begin
    if parent not in ('archived_job_finished', 'execution')
        or wanted_name !~ ('^' || parent || '_[0-9w_]{1,20}$')
        or starts_at < pgbroker.clock() - interval '400 days'
        or ends_at > least(starts_at + interval '32 days', pgbroker.clock() + interval '400 days')
    then
        raise invalid_parameter_value using message = format(
            '%I from %s to %s is not a valid history partition of %I.', wanted_name, starts_at, ends_at, parent
        );
    end if;
    -- A detached partition may still have the name.
    while to_regclass(format('pgbroker.%I', name)) is not null loop
        number := number + 1;
        name := wanted_name || '_' || number;
    end loop;

    execute format('create table pgbroker.%I (like pgbroker.%I including all)', name, parent);
    -- Default privileges may have opened it, and the parent's policy doesn't apply to a query that names it.
    execute format('revoke all on pgbroker.%I from public', name);
    select qual, with_check into inherited
    from pg_policies
    where schemaname = 'pgbroker' and tablename = parent and policyname = 'tenant_isolation';
    if found then
        execute format('alter table pgbroker.%I enable row level security, force row level security', name);
        execute format(
            'create policy tenant_isolation on pgbroker.%I using (%s) with check (%s)',
            name, coalesce(inherited.qual, 'false'), coalesce(inherited.with_check, inherited.qual, 'false')
        );
    end if;

    if starts_at <= pgbroker.clock() then
        -- A writer that had chosen the default partition would fail after the ATTACH. Make it wait before it chooses.
        execute format('lock table only pgbroker.%I in share row exclusive mode', parent);
    end if;
    -- Take the lock that ATTACH needs before reading, so that no row arrives in between.
    execute format('lock table pgbroker.%I in access exclusive mode', parent || '_default');

    perform set_config('pgbroker.tenants', '*', true);
    execute format('select exists (select from %s)', stranded) into has_rows;
    if has_rows then
        -- Logical replication would publish rows written before the ATTACH under the partition's name, which
        -- subscribers lack. It ignores unlogged tables.
        execute format('create unlogged table pgbroker.%I (like pgbroker.%I)', name || '_moved', parent);
        execute format(
            'with moved as (delete from %s returning *) insert into pgbroker.%I select * from moved',
            stranded, name || '_moved'
        );
    end if;
    execute format(
        'alter table pgbroker.%I attach partition pgbroker.%I for values from (%L) to (%L)',
        parent, name, starts_at, ends_at
    );
    if has_rows then
        execute format('insert into pgbroker.%I select * from pgbroker.%I', parent, name || '_moved');
        execute format('drop table pgbroker.%I', name || '_moved');
    end if;
    perform set_config('pgbroker.tenants', scope, true);
    return name;
end
$$;

-- Detach and drop a history partition that ended at least a day ago, which is the shortest retention period.
create function pgbroker.drop_partition(name text) returns void
language plpgsql volatile strict
set search_path = pg_catalog, pg_temp
set datestyle = 'ISO'
set lock_timeout = '200ms'
as $$
declare
    parent text;
    partitions text;
begin
    select history.relname into parent
    from pg_inherits
    join pg_class as child on child.oid = inhrelid
    join pg_class as history on history.oid = inhparent
    where child.oid = to_regclass(format('pgbroker.%I', name))
        and history.oid in (to_regclass('pgbroker.archived_job_finished'), to_regclass('pgbroker.execution'))
        and case when child.relname = name then
            substring(pg_get_expr(child.relpartbound, child.oid) from 'TO \(''([^'']*)''\)')::timestamptz
        end <= pgbroker.clock() - interval '24 hours';
    if not found then
        raise invalid_parameter_value
            using message = format('%I is not a history partition that ended at least a day ago.', name);
    end if;
    partitions := format('only pgbroker.%I, only pgbroker.%I', parent || '_default', name);
    -- A running vacuum would block the DETACH. Find that out before anybody has to wait.
    execute format('lock table %s in share update exclusive mode nowait', partitions);
    -- Wait for this lock only, because acknowledges queue up behind it.
    execute format('lock table only pgbroker.%I in access exclusive mode', parent);
    execute format('lock table %s in access exclusive mode nowait', partitions);
    execute format('alter table pgbroker.%I detach partition pgbroker.%I', parent, name);
    execute format('drop table pgbroker.%I', name);
end
$$;

-- store/limits/sql/count_queue_depth.sql for all tenants. A test compares the two.
create function pgbroker.count_queue_depth(queue_name text, most bigint) returns bigint
language plpgsql volatile strict
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_custom_plan
as $$
declare
    scope text := coalesce(current_setting('pgbroker.tenants', true), '');
    depth bigint;
begin
    perform set_config('pgbroker.tenants', '*', true);
    depth := (
        with queue as materialized (
            select id from pgbroker.queue where name = queue_name::text
        )
        select count(*)
        from (
            (
                select from pgbroker.job where state = 0 and queue_id = (select id from queue)
                order by claim_order limit most::bigint
            )
            union all
            (
                select from pgbroker.job where state = 2 and queue_id = (select id from queue)
                order by available_at limit most::bigint
            )
            union all
            (
                select from pgbroker.job where state = 3 and queue_id = (select id from queue)
                order by id limit most::bigint
            )
            union all
            (
                select from pgbroker.job where state = 4 and queue_id = (select id from queue)
                order by parked_on limit most::bigint
            )
            limit most::bigint
        ) as waiting
    );
    perform set_config('pgbroker.tenants', scope, true);
    return depth;
end
$$;

revoke all on function pgbroker.create_partition, pgbroker.drop_partition, pgbroker.count_queue_depth from public;

-- Roles that could enqueue jobs or manage partitions need no new grant after this migration.
do $$
declare
    recipient text;
begin
    for recipient in
        select case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_proc, aclexplode(proacl) as acl
        where pg_proc.oid = 'pgbroker.insert_job_v1'::regproc
    loop
        execute format('grant execute on function pgbroker.count_queue_depth to %s', recipient);
    end loop;
    execute format(
        'grant execute on function pgbroker.create_partition, pgbroker.drop_partition to %s',
        (select relowner::regrole from pg_class where oid = 'pgbroker.execution'::regclass)
    );
end
$$;
