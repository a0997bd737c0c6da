-- Tenants whose data must not be erased. Releasing a hold deletes its row. The audit log keeps the history.
create table pgbroker.legal_hold (
    id bigint generated always as identity primary key,
    tenant_id bigint not null,
    placed_at timestamptz not null default pgbroker.clock(),
    placed_by text not null,
    reason text not null,
    constraint legal_hold_tenant_key unique (tenant_id)
);

revoke all on pgbroker.legal_hold from public;

-- Retention and discards read the holds, so roles that can read jobs need no new grant after this migration.
do $$
declare
    recipient text;
begin
    for recipient in
        select distinct case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_class, aclexplode(relacl) as acl
        where pg_class.oid = 'pgbroker.archived_job'::regclass and acl.privilege_type = 'SELECT'
    loop
        execute format('grant select on pgbroker.legal_hold to %s', recipient);
    end loop;
end
$$;
