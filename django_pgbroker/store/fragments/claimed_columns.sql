-- The fields of a ClaimedJob, from a leased job and the row "payload". $1: left_behind, $2: key_ids
-- A restore can give the ID of a job or a tenant to a new one, so the job's creation time and the tenant's name are included.
-- The first tenant's name is looked up once per statement instead of once per job.
id, lease_token, job_type_id, tenant_id, queue_id, attempt, max_attempts, priority, timeout_seconds, interruptions,
snoozes, deaths, run_group_id,
date_part('epoch', claim_order) as claim_order,
date_part('epoch', deadline_at) as deadline_at,
started_at is not null as has_begun,
payload.version,
payload.arguments,
payload.headers,
payload.correlation_id,
date_part('epoch', clock_timestamp() - pgbroker.clock()) as claim_seconds,
$1 as left_behind,
case when created_at > coalesce((select plain_keys_until from pgbroker.installation where id = 1), '-infinity') then
    (date_part('epoch', created_at) * 1000000)::bigint
        # coalesce((select key_salt from pgbroker.installation where id = 1), 0)
end as key_suffix,
case when tenant_id = 1 then (select name from pgbroker.tenant where tenant.id = 1)
    else (select name from pgbroker.tenant where tenant.id = tenant_id)
end as tenant_name,
suspicion,
($2)::bigint[] as key_ids
