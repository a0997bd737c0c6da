-- Tags. A job keeps its ID when it is archived or redriven, so workers never read or write this table.
create table pgbroker.job_tag (
    job_id     bigint not null,
    tenant_id  bigint not null,
    created_at timestamptz not null default pgbroker.clock(),
    tag        text collate "C" not null,
    primary key (tag, job_id)
) with (
    autovacuum_vacuum_scale_factor = 0.02,
    autovacuum_vacuum_threshold = 1000
);
create index job_tag_job on pgbroker.job_tag (job_id);

revoke all on pgbroker.job_tag from public;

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
        execute format('grant %s on pgbroker.job_tag to %s', privileges, recipient);
    end loop;
end
$$;
