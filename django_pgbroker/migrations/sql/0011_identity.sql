-- A restore or a failover sets sequences back, so an ID or a sequence value alone does not identify anything.

-- A claim adds a random number below the increment. Workers of 0.1.0 add nothing, so tokens increase in a mixed fleet too.
alter sequence pgbroker.lease_token_seq increment by 1048576;

-- Tells a worker's row from a later row with the same ID. Null for workers of 0.1.0.
alter table pgbroker.worker add column registration uuid;

-- One row. Jobs created up to plain_keys_until have the idempotency key of 0.1.0, which contains only the job's ID.
create table pgbroker.installation (
    id               bigint primary key default 1,
    key_salt         bigint not null default (random() * 2 ^ 52)::bigint,
    plain_keys_until timestamptz not null,
    constraint installation_id_check check (id = 1)
);

insert into pgbroker.installation (plain_keys_until)
select greatest(pgbroker.clock(), max(heartbeat_at + 5 * heartbeat_seconds * interval '1 second'))
from pgbroker.worker
where stopped_at is null;

-- Workers of both versions must use the same key for a job, so new jobs get plain keys while a worker of 0.1.0 is alive.
-- One that starts after the upgrade has finished is ignored, because it would change the keys of stored jobs.
create function pgbroker.extend_plain_keys() returns trigger
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    update pgbroker.installation
    set plain_keys_until = greatest(plain_keys_until, new.heartbeat_at + 5 * new.heartbeat_seconds * interval '1 second')
    where id = (select id from pgbroker.installation for no key update skip locked)
      and (new.started_at <= plain_keys_until or not exists (select from pgbroker.worker where registration is not null));
    return null;
end
$$;

create trigger extend_plain_keys
    after insert or update of heartbeat_at on pgbroker.worker
    for each row when (new.registration is null and new.stopped_at is null)
    execute function pgbroker.extend_plain_keys();

revoke all on function pgbroker.extend_plain_keys from public;
revoke all on pgbroker.installation from public;

-- Every role that can read the workers must be able to claim jobs after this migration without a new grant.
do $$
declare
    recipient text;
begin
    for recipient in
        select distinct case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_class, aclexplode(relacl) as acl
        where pg_class.oid = 'pgbroker.worker'::regclass and acl.privilege_type = 'SELECT'
    loop
        execute format('grant select on pgbroker.installation to %s', recipient);
    end loop;
end
$$;
