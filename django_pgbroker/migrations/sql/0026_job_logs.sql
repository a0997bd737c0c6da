-- The log records and stacks of attempts. Only failed and long attempts have rows by default.
create table pgbroker.job_log (
    job_id      bigint not null,
    lease_token bigint not null,
    -- Counts the attempt's records, or its stacks, from 1. A gap means that records were dropped.
    number      bigint not null,
    tenant_id   bigint not null,
    logged_at   timestamptz not null,
    attempt     smallint not null,
    is_stack    boolean not null,
    level       text not null,
    -- The logger's name, or why the stack was taken.
    source      text not null,
    message     text not null,
    primary key (job_id, is_stack, lease_token, number)
) with (
    autovacuum_vacuum_scale_factor = 0.02,
    autovacuum_vacuum_threshold = 1000
);
create index job_log_time on pgbroker.job_log (logged_at);

-- The fencing tokens of the handlers whose stacks were requested since the worker's last heartbeat.
alter table pgbroker.worker add column stack_tokens bigint[];

-- The executors that had no free slot at the worker's last heartbeat, as a JSON array.
alter table pgbroker.worker add column full_executors jsonb;

revoke all on pgbroker.job_log from public;

-- Roles that can run jobs need no new grant after this migration.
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
        where pg_class.oid = 'pgbroker.job_step'::regclass
        group by 1
    loop
        execute format('grant %s on pgbroker.job_log to %s', privileges, recipient);
    end loop;
end
$$;
