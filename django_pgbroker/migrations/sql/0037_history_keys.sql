-- pg_restore --clean tries to drop the primary key of each partition, and fails because it is inherited. It drops a
-- unique index through its parent. The indexes keep the names of the keys, which the doctor of earlier releases expects.
-- migrate first indexes each large partition concurrently, and these statements adopt those indexes. On their own, they
-- block acknowledgements while they read the whole history.
alter table pgbroker.archived_job drop constraint archived_job_pkey;
create unique index archived_job_pkey on pgbroker.archived_job (id, state, finished_at);
alter table pgbroker.execution drop constraint execution_pkey;
create unique index execution_pkey on pgbroker.execution (job_id, lease_token, finished_at);

-- Without a primary key or a replica identity, a published table refuses updates and deletes.
do $$
declare
    key record;
begin
    for key in
        select
            indrelid::regclass as relation, indexrelid::regclass as index, index_class.relname as name,
            history.relname || '_pkey' as wanted_name, history.relreplident <> 'f' as needs_identity
        from unnest('{pgbroker.archived_job_pkey, pgbroker.execution_pkey}'::regclass[]) as root
        cross join pg_partition_tree(root)
        join pg_index on indexrelid = relid
        join pg_class as index_class on index_class.oid = indexrelid
        join pg_class as history on history.oid = indrelid
    loop
        -- Keep REPLICA IDENTITY FULL, which some tools for change data capture need.
        if key.needs_identity then
            execute format('alter table %s replica identity using index %I', key.relation, key.name);
        end if;
        -- The index of a detached partition may still have the name.
        if to_regclass(format('pgbroker.%I', key.wanted_name)) is null then
            execute format('alter index %s rename to %I', key.index, key.wanted_name);
        end if;
    end loop;
end
$$;

-- Replacing a function resets SECURITY DEFINER, which running workers need. It is restored below.
select set_config('pgbroker.was_definer', prosecdef::text, true) from pg_proc where oid = 'pgbroker.create_partition'::regproc;

-- Create and attach a partition, move its rows out of the default partition, and return its name.
create or replace function pgbroker.create_partition(parent text, wanted_name text, starts_at timestamptz, ends_at timestamptz)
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
    key_index text;
    owner oid;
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
    -- A partition doesn't inherit the replica identity.
    for key_index in
        select relname from pg_inherits join pg_index on indexrelid = inhrelid join pg_class on oid = inhrelid
        where inhparent = to_regclass(format('pgbroker.%I', parent || '_pkey'))
            and indrelid = to_regclass(format('pgbroker.%I', name))
    loop
        execute format('alter table pgbroker.%I replica identity using index %I', name, key_index);
        if to_regclass(format('pgbroker.%I', name || '_pkey')) is null then
            execute format('alter index pgbroker.%I rename to %I', key_index, name || '_pkey');
        end if;
    end loop;
    -- The parent's owner couldn't dump or migrate a partition that belongs to a worker's login.
    select relowner into owner from pg_class where oid = to_regclass(format('pgbroker.%I', parent));
    begin
        execute format('alter table pgbroker.%I owner to %s', name, owner::regrole);
    exception when insufficient_privilege then
        raise warning 'pgbroker.% belongs to % instead of %: %', name, current_user, owner::regrole, sqlerrm;
    end;
    if has_rows then
        execute format('insert into pgbroker.%I select * from pgbroker.%I', parent, name || '_moved');
        execute format('drop table pgbroker.%I', name || '_moved');
    end if;
    perform set_config('pgbroker.tenants', scope, true);
    return name;
end
$$;

do $$
begin
    if current_setting('pgbroker.was_definer')::boolean then
        alter function pgbroker.create_partition security definer;
    end if;
end
$$;
