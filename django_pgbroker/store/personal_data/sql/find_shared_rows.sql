-- purpose: find the error groups and limit keys that may contain text from these jobs
-- params:  ids bigint[]
-- returns: table, key, tenant_id of the job
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey, archived_job_pkey, execution_pkey, limit_job_type_key, limit_key_pkey
with stored as materialized (
    {{ stored_jobs(%(ids)s::bigint[]) }}
),
used_key as materialized (
    select tenant_id, {{ key_id(0, tenant_id, headers ->> 'pgbroker.sequence') }} as id
    from stored
    union
    select
        tenant_id,
        {{ key_id(limit_id, case when is_per_tenant then tenant_id else 0 end, {{ limit_key_text((defaults || {{ limit_arguments }})) }}) }}
    from stored
    cross join lateral (
        select * from pgbroker.limit_job_type where job_type_id = stored.job_type_id and key_arguments <> '[]' offset 0
    ) as keyed
)
select 'limit_key', id, tenant_id from used_key where (select true from pgbroker.limit_key where limit_key.id = used_key.id)
union
select 'error_group', fingerprint, tenant_id from stored where fingerprint > 0
union
select 'error_group', fingerprint, tenant_id from pgbroker.execution where job_id = any (%(ids)s::bigint[]) and fingerprint > 0
