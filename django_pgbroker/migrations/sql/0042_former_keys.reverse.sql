create or replace function pgbroker.insert_keyed_job_v1(
    options json, arguments jsonb, headers jsonb, key_id uuid, period float8, new_request uuid,
    out holder_id bigint, out holder_request uuid, out is_duplicate boolean
)
language plpgsql volatile
set enable_seqscan = off
as $$
begin
    is_duplicate := true;
    select job_id, request into holder_id, holder_request from pgbroker.job_key where id = key_id and (
        job_key.job_id is not null and (
            job_key.held_until > pgbroker.clock()
            or job_key.request is null and exists (
                select from pgbroker.job
                where job.id = job_key.job_id and (job.state = 1 or job.expires_at > pgbroker.clock())
                offset 0
            )
        )
    );
    if found then
        return;
    end if;
    insert into pgbroker.job_key (id, held_until)
    values (key_id, pgbroker.clock() + make_interval(secs => period))
    on conflict (id) do update set job_id = null where false;
    if not found then
        select job_id, request into holder_id, holder_request from pgbroker.job_key where id = key_id and (
            job_key.job_id is not null and (
                job_key.held_until > pgbroker.clock()
                or job_key.request is null and exists (
                    select from pgbroker.job
                    where job.id = job_key.job_id and (job.state = 1 or job.expires_at > pgbroker.clock())
                    offset 0
                )
            )
        );
        if found then
            return;
        end if;
    end if;
    is_duplicate := false;
    holder_id := pgbroker.insert_job_v1(options, arguments, headers);
    update pgbroker.job_key
    set job_id = holder_id, request = new_request, held_until = pgbroker.clock() + make_interval(secs => period),
        tenant_id = (select tenant_id from pgbroker.job where job.id = holder_id)
    where id = key_id;
end
$$;
