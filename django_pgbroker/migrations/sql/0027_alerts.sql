-- One row for each subject of an alert, such as an error group or a queue.
create table pgbroker.alert (
    kind text not null,
    subject text not null,
    -- Numbers and names. Error messages and tracebacks are read when the alert is sent.
    details jsonb not null,
    -- The time of the latest event, or since when a condition has held. Null if it is resolved.
    occurred_at timestamptz,
    raised_at timestamptz,
    -- An array of the channels that have not received the alert since it was last raised.
    unsent jsonb not null,
    primary key (kind, subject)
);

create index alert_unsent on pgbroker.alert (raised_at) where unsent <> '[]';

-- When email, and each webhook, may receive the next message. A webhook's name is a hash of its URL.
create table pgbroker.alert_channel (
    name text primary key,
    paused_until timestamptz not null,
    pause interval not null
);

revoke all on pgbroker.alert, pgbroker.alert_channel from public;

-- Roles that use the error groups need no new grant after this migration.
do $$
declare
    recipient text;
    privileges text;
begin
    for recipient, privileges in
        select case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end, string_agg(acl.privilege_type, ', ')
        from pg_class, aclexplode(relacl) as acl
        where pg_class.oid = 'pgbroker.error_group'::regclass
        group by 1
    loop
        execute format('grant %s on pgbroker.alert, pgbroker.alert_channel to %s', privileges, recipient);
    end loop;
end
$$;
