alter table pgbroker.limit_key alter column parked_from set default 'infinity';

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
