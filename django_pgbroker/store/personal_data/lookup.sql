-- The SQL for lookup.py: find the jobs for an export or an erasure, and check that the connection can see them.


-- name: inspect_data_access
-- purpose: find whether this connection can erase data, and whether policies may hide rows from it
-- returns: the role, the owner of the audit log, whether the role has its privileges, whether row-level security applies,
--          whether the policies are those of pgbroker_dbroles
-- index:   system catalog indexes
select
    current_user::text, relowner::regrole::text, pg_has_role(relowner, 'usage'),
    exists (select from pg_class where relnamespace = 'pgbroker'::regnamespace and relrowsecurity and row_security_active(oid)),
    to_regprocedure('pgbroker.sees_all_tenants()') is not null
from pg_class
where oid = 'pgbroker.audit_entry'::regclass;


-- name: scan_jobs
-- purpose: read the next range of job IDs from both tables in one snapshot, so that a job that moves is not missed
-- params:  after bigint, rows bigint, tenant_id bigint (null: all), keys text[] (null: no arguments), internal text[]
-- returns: the end of the range (null: it is the last), and as JSON each job's id, tenant_id, whether its type is
--          internal, and its arguments if it is internal or they have one of the keys. Large arguments are true instead,
--          because a range of Celery's messages can exceed the size of one value.
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
with edge as materialized (
    select least(
        (
            select max(id)
            from (select id from pgbroker.job where id > %(after)s::bigint order by id limit %(rows)s::bigint) as ids
            having count(*) = %(rows)s::bigint
        ),
        (
            select max(id)
            from (select id from pgbroker.archived_job where id > %(after)s::bigint order by id limit %(rows)s::bigint) as ids
            having count(*) = %(rows)s::bigint
        )
    ) as id
),
seen as (
    (
        select id, tenant_id, job_type_id, null::jsonb as arguments
        from pgbroker.job
        where id > %(after)s::bigint and id <= (select coalesce(id, 9223372036854775807) from edge)
        order by id
        offset 0
    )
    union all
    (
        select id, tenant_id, job_type_id, arguments
        from pgbroker.archived_job
        where id > %(after)s::bigint and id <= (select coalesce(id, 9223372036854775807) from edge)
        order by id
        offset 0
    )
),
candidate as (
    select id, tenant_id, is_internal, case when is_internal or %(keys)s::text[] is not null then
        coalesce(arguments, (select arguments from pgbroker.job_payload where job_id = seen.id))
    end as arguments
    from seen
    cross join lateral (
        select job_type_id = any (array(select id from pgbroker.job_type where name = any (%(internal)s::text[]))) as is_internal
    ) as kind
    where is_internal or tenant_id = coalesce(%(tenant_id)s::bigint, tenant_id)
    offset 0
)
select (select id from edge), coalesce(json_agg(json_build_array(
    id, tenant_id, is_internal, case when {{ estimated_size(arguments) }} > 8192 then 'true' else arguments end
)), '[]')::text
from candidate
where is_internal or %(keys)s::text[] is null or arguments ?| %(keys)s::text[];


-- name: read_stored_arguments
-- purpose: read the arguments of live and archived jobs
-- params:  ids bigint[]
-- returns: the arguments as JSON
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
select arguments::text from ({{ stored_jobs(%(ids)s::bigint[]) }}) as stored;


-- name: find_stored_jobs
-- purpose: find the tenant, type, run group and payload file of live and archived jobs
-- params:  ids bigint[]
-- returns: id, tenant_id, job type (name), run_group_id, file name
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
select
    id, tenant_id, (select name from pgbroker.job_type where job_type.id = job_type_id), run_group_id,
    arguments ->> 'pgbroker.file'
from ({{ stored_jobs(%(ids)s::bigint[]) }}) as stored;


-- name: find_shared_rows
-- purpose: find the error groups and limit keys that may contain text from these jobs
-- params:  ids bigint[]
-- returns: table, key, tenant_id of the job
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
select 'error_group', fingerprint, tenant_id from pgbroker.execution where job_id = any (%(ids)s::bigint[]) and fingerprint > 0;


-- name: find_finished_transactions
-- purpose: find which transactions have committed or rolled back
-- params:  ids bigint[]
-- returns: id
select id from unnest(%(ids)s::bigint[]) as id where pg_visible_in_snapshot(id::text::xid8, pg_current_snapshot());
