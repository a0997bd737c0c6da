-- The IDs and stamps of revoked Celery tasks. A later step of a chain has no job yet that could be cancelled.
create table pgbroker.revocation (
    tenant_id  bigint not null,
    expires_at timestamptz not null,
    key        text collate "C" not null,
    primary key (tenant_id, key)
);
create index revocation_expiry on pgbroker.revocation (tenant_id, expires_at);

revoke all on pgbroker.revocation from public;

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
        execute format('grant %s on pgbroker.revocation to %s', privileges, recipient);
    end loop;
end
$$;
