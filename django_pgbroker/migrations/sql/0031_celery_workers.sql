-- Equals lease_token if the handler has succeeded, and its worker has not acknowledged that yet.
alter table pgbroker.job add column succeeded_token bigint;

-- Celery's own worker answers control commands itself, and commits started_at before each task starts.
alter table pgbroker.worker add column is_celery boolean not null default false;

-- A Celery worker that receives control commands, a process that waits for their replies, or an event monitor.
create table pgbroker.celery_subscription (
    -- The process, and the name of its LISTEN channel.
    subscriber text not null,
    queue      text not null,
    exchange   text not null,
    -- A regular expression for routing keys.
    pattern    text not null,
    expires_at timestamptz not null,
    primary key (subscriber, queue)
);

-- A message for one subscriber, which deletes it as it reads it.
create table pgbroker.celery_message (
    id         bigint generated always as identity,
    expires_at timestamptz not null,
    subscriber text not null,
    queue      text not null,
    body       text not null,
    primary key (subscriber, id)
);

revoke all on pgbroker.celery_subscription, pgbroker.celery_message from public;

-- A control command can run code in a worker, so only the roles that can change workers get access.
do $$
declare
    recipient text;
begin
    for recipient in
        select case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_class, aclexplode(relacl) as acl
        where pg_class.oid = 'pgbroker.worker'::regclass and acl.privilege_type = 'UPDATE'
    loop
        execute format(
            'grant select, insert, update, delete on pgbroker.celery_subscription, pgbroker.celery_message to %s',
            recipient
        );
    end loop;
end
$$;
