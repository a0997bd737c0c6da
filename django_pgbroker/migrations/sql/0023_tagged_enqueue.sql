-- Internal. Insert one job and its tags. The tags need a statement of their own, so that their policy can see the job.
-- It returns the job's ID and its creation time in epoch microseconds. An array takes less planning than two columns.
create function pgbroker.insert_tagged_job_v1(options json, arguments jsonb, headers jsonb, tags text[]) returns bigint[]
language plpgsql volatile
as $$
declare
    tenant_name text := options ->> 'tenant';
    new_job_id bigint := pgbroker.insert_job_v1(options, arguments, headers);
    new_tag text;
begin
    if new_job_id is not null then
        foreach new_tag in array tags loop
            insert into pgbroker.job_tag (job_id, tenant_id, tag)
            values (new_job_id, (select id from pgbroker.tenant where name = tenant_name), new_tag)
            on conflict do nothing;
        end loop;
    end if;
    return array[new_job_id, extract(epoch from pgbroker.clock()) * 1000000]::bigint[];
end
$$;

revoke all on function pgbroker.insert_tagged_job_v1 from public;

-- Roles that can enqueue jobs need no new grant after this migration.
do $$
declare
    recipient text;
begin
    for recipient in
        select distinct case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_proc, aclexplode(proacl) as acl
        where pg_proc.oid = 'pgbroker.insert_job_v1'::regproc
    loop
        execute format('grant execute on function pgbroker.insert_tagged_job_v1 to %s', recipient);
    end loop;
end
$$;
