-- The statements in the function pgbroker.insert_keyed_job_v1. If their expansion changes, add a migration.
-- The first read takes no lock, so duplicates of a committed job never wait for each other. The upsert locks an existing row
-- without writing it, and the second read sees what the previous lock holder committed.
is_duplicate := true;
select job_id, request into holder_id, holder_request from pgbroker.job_key where id = key_id and {{ is_key_held }};
if found then
    return;
end if;
insert into pgbroker.job_key (id, held_until)
values (key_id, pgbroker.clock() + make_interval(secs => period))
on conflict (id) do update set job_id = null where false;
if not found then
    select job_id, request into holder_id, holder_request from pgbroker.job_key where id = key_id and {{ is_key_held }};
    if found then
        return;
    end if;
end if;
is_duplicate := false;
holder_id := pgbroker.insert_job_v1(options, arguments, headers);
update pgbroker.job_key
set job_id = holder_id, request = new_request, held_until = pgbroker.clock() + make_interval(secs => period),
    tenant_id = (select tenant_id from pgbroker.job where job.id = holder_id)
where id = key_id
