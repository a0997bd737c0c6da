-- Deduplication keys and enqueue quotas.

-- A unique, debounce or idempotency key. Nothing has to free it: store/fragments/is_key_held.sql defines when it is held.
create table pgbroker.job_key (
    -- A hash of the tenant and the key.
    id         uuid primary key,
    tenant_id  bigint,
    job_id     bigint,
    held_until timestamptz not null,
    -- Only for idempotency keys: a hash of the job type and the arguments.
    request    uuid
) with (
    fillfactor = 90,
    autovacuum_vacuum_scale_factor = 0.02,
    autovacuum_vacuum_threshold = 1000,
    autovacuum_vacuum_cost_delay = 1
);
create index job_key_expiry on pgbroker.job_key (held_until, id);

-- Jobs that count towards a tenant's enqueue_rate until expires_at. Producers only append, so they never wait for each other.
create table pgbroker.enqueue_count (
    id         bigint generated always as identity primary key,
    tenant_id  bigint not null,
    expires_at timestamptz not null,
    jobs       integer not null
) with (
    autovacuum_vacuum_scale_factor = 0.02,
    autovacuum_vacuum_threshold = 1000
);
create index enqueue_count_tenant on pgbroker.enqueue_count (tenant_id, expires_at);

-- For max_pending and max_bytes. The first tenant is left out, so a project without tenants never writes to this index.
create index job_tenant on pgbroker.job (tenant_id) where tenant_id > 1 and state <> 1;

-- Internal. The body is the expansion of store/fragments/insert_one_keyed_job.sql. Its plans last as long as the connection,
-- so they must not depend on the tables being small.
create function pgbroker.insert_keyed_job_v1(
    options json, arguments jsonb, headers jsonb, key_id uuid, period float8, new_request uuid,
    out holder_id bigint, out holder_request uuid, out is_duplicate boolean
)
language plpgsql volatile
set enable_seqscan = off
as $$
begin
    is_duplicate := true;
    select job_id, request into holder_id, holder_request from pgbroker.job_key where id = key_id and (
        job_key.job_id is not null and (
            job_key.held_until > pgbroker.clock()
            or job_key.request is null and exists (
                select from pgbroker.job
                where job.id = job_key.job_id and (job.state = 1 or job.expires_at > pgbroker.clock())
                offset 0
            )
        )
    );
    if found then
        return;
    end if;
    insert into pgbroker.job_key (id, held_until)
    values (key_id, pgbroker.clock() + make_interval(secs => period))
    on conflict (id) do update set job_id = null where false;
    if not found then
        select job_id, request into holder_id, holder_request from pgbroker.job_key where id = key_id and (
            job_key.job_id is not null and (
                job_key.held_until > pgbroker.clock()
                or job_key.request is null and exists (
                    select from pgbroker.job
                    where job.id = job_key.job_id and (job.state = 1 or job.expires_at > pgbroker.clock())
                    offset 0
                )
            )
        );
        if found then
            return;
        end if;
    end if;
    is_duplicate := false;
    holder_id := pgbroker.insert_job_v1(options, arguments, headers);
    update pgbroker.job_key
    set job_id = holder_id, request = new_request, held_until = pgbroker.clock() + make_interval(secs => period),
        tenant_id = (select tenant_id from pgbroker.job where job.id = holder_id)
    where id = key_id;
end
$$;

revoke all on pgbroker.job_key, pgbroker.enqueue_count from public;
revoke all on function pgbroker.insert_keyed_job_v1 from public;

-- Roles that can enqueue and run jobs need no new grant after this migration.
do $$
declare
    recipient text;
    privileges text;
begin
    for recipient, privileges in
        select
            case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end,
            string_agg(acl.privilege_type, ', ')
        from pg_class, aclexplode(relacl) as acl
        where pg_class.oid = 'pgbroker.job'::regclass
        group by 1
    loop
        execute format('grant %s on pgbroker.job_key, pgbroker.enqueue_count to %s', privileges, recipient);
    end loop;
    for recipient in
        select distinct case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_proc, aclexplode(proacl) as acl
        where pg_proc.oid = 'pgbroker.insert_job_v1'::regproc
    loop
        execute format('grant execute on function pgbroker.insert_keyed_job_v1 to %s', recipient);
    end loop;
end
$$;
