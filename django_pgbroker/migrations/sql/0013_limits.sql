-- Concurrency limits, rate limits, sequences and fair queues. See docs/decisions/0032-limits-in-the-claim.md.

-- Kinds: 1 concurrency, 2 rate, 3 the weight of a tenant.
-- Scopes: 1 the job types in limit_job_type, 2 the queue target_id, 3 the tenant target_id, or every tenant if it is 0.
create table pgbroker.job_limit (
    id                   bigint generated always as identity primary key,
    name                 text not null,
    kind                 smallint not null,
    scope                smallint not null,
    target_id            bigint,
    maximum              integer not null,
    per_seconds          double precision,
    burst                integer,
    -- Null for a limit that only an operator has set.
    declared_by          text,
    declared_maximum     integer,
    declared_per_seconds double precision,
    declared_burst       integer,
    overridden_at        timestamptz,
    overridden_by        text,
    constraint job_limit_name_key unique (name, kind),
    constraint job_limit_value_check check (
        case kind
            when 1 then maximum >= 0
            when 2 then (maximum > 0 and per_seconds > 0 and burst > 0) is true
            else kind = 3 and maximum > 0
        end
    )
);
create index job_limit_target on pgbroker.job_limit (scope, target_id, kind);

create table pgbroker.limit_job_type (
    id            bigint generated always as identity primary key,
    limit_id      bigint not null,
    job_type_id   bigint not null,
    -- The key is format(key_pattern, the values of the arguments named in the JSON array key_arguments).
    key_pattern   text not null,
    key_arguments jsonb not null,
    defaults      jsonb not null,
    cost          integer not null,
    cost_argument text,
    is_per_tenant boolean not null,
    constraint limit_job_type_key unique (job_type_id, limit_id)
);

-- Workers create these rows when they need them, and maintenance deletes the idle ones. A sequence has no limit_id.
create table pgbroker.limit_key (
    id            bigint primary key,
    limit_id      bigint,
    tenant_id     bigint,
    key           text not null,
    -- The jobs that were admitted. Only those that are still running count.
    job_ids       bigint[] not null default '{}',
    -- The tokens of a rate limit at used_at. Null is a full bucket.
    tokens        double precision,
    -- The cost of the first job that is waiting for tokens.
    next_cost     double precision not null default 1,
    used_at       timestamptz not null default pgbroker.clock(),
    -- When a worker of wake_queue_id should look at the jobs that are waiting for tokens.
    wake_at       timestamptz,
    wake_queue_id bigint
) with (
    fillfactor = 50,
    autovacuum_vacuum_scale_factor = 0.02,
    autovacuum_vacuum_threshold = 1000,
    autovacuum_vacuum_cost_delay = 1
);
create index limit_key_limit on pgbroker.limit_key (limit_id) where limit_id is not null;
create index limit_key_due on pgbroker.limit_key (wake_queue_id, wake_at) where wake_at is not null;

alter table pgbroker.queue add column is_fair boolean not null default false;

-- Only jobs in fair queues have a fair_tenant_id, so this index costs other queues nothing and never attracts their claims.
create index job_fair on pgbroker.job (queue_id, fair_tenant_id, claim_order, id)
    where state = 0 and fair_tenant_id is not null;

-- New jobs get their fair_tenant_id and sequence_id. Processes of the previous release can use the new body.
create or replace function pgbroker.insert_job_v1(options json, arguments jsonb, headers jsonb) returns bigint
language plpgsql volatile
as $$
declare
    spec pgbroker.job_spec := json_populate_record(null::pgbroker.job_spec, options);
    new_job_id bigint;
begin
    insert into pgbroker.job (
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds,
        state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked, fair_tenant_id, sequence_id
    )
    overriding user value
    select
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds,
        state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked,
        case when is_fair then tenant_id end,
        hashtextextended((0)::text || ':' || (tenant_id)::text || ':' || (headers ->> 'pgbroker.sequence'), 0) & 9223372036854775807
    from (
        select *, case
            when unmet > 0 then 3
            when available_at > pgbroker.clock() then 2
            else 0
        end as state,
        (available_at) - make_interval(secs => (priority) * (ageing_seconds)) as claim_order,
        coalesce(least(latest_start, deadline_at), 'infinity') as expires_at
        from (
            select
                given.*, queue.id as queue_id, queue.ageing_seconds, queue.is_fair, job_type.id as job_type_id,
                tenant.id as tenant_id,
                pgbroker.clock() as created_at,
                greatest(pgbroker.clock(), start_at, pgbroker.clock() + make_interval(secs => start_in)) as available_at,
                least(expire_at, pgbroker.clock() + make_interval(secs => expire_in)) as latest_start,
                least(finish_at, pgbroker.clock() + make_interval(secs => finish_in)) as deadline_at,
                null::bigint as id, 0 as attempt, 0 as deaths, 0 as interruptions, false as is_tracked
            from (select spec.*) as given
            cross join lateral (select id, ageing_seconds, is_fair from pgbroker.queue where name = given.queue offset 0) as queue
            cross join lateral (select id from pgbroker.job_type where name = given.job_type offset 0) as job_type
            cross join lateral (select id from pgbroker.tenant where name = given.tenant offset 0) as tenant
        ) as resolved
    ) as new_job
    returning id into new_job_id;
    if found then
        insert into pgbroker.job_payload (job_id, version, arguments, headers, correlation_id, created_by)
        select new_job_id, version, arguments, headers, correlation_id, created_by
        from (select spec.*) as new_job;
    end if;
    return new_job_id;
end
$$;

revoke all on pgbroker.job_limit, pgbroker.limit_job_type, pgbroker.limit_key from public;

-- Every role that can read or claim jobs must be able to do so after this migration without a new grant.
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
        where pg_class.oid = 'pgbroker.worker'::regclass
        group by 1
    loop
        execute format(
            'grant %s on pgbroker.job_limit, pgbroker.limit_job_type, pgbroker.limit_key to %s', privileges, recipient
        );
    end loop;
end
$$;
