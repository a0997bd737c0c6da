-- stat_minute, added up over workers and job types at the resolution of each dashboard range. Queue 0 is all queues.
create table pgbroker.stat_summary (
    starts_at    timestamptz not null,
    queue_id     bigint not null,
    jobs         bigint not null,
    microseconds double precision not null,
    step_seconds integer not null,
    bucket       smallint not null,
    measure      text collate "C" not null,
    primary key (step_seconds, queue_id, starts_at, measure, bucket)
) with (fillfactor = 70);

revoke all on pgbroker.stat_summary from public;

-- Roles that use stat_minute need no new grant after this migration.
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
        where pg_class.oid = 'pgbroker.stat_minute'::regclass
        group by 1
    loop
        execute format('grant %s on pgbroker.stat_summary to %s', privileges, recipient);
    end loop;
end
$$;
