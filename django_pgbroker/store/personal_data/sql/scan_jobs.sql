-- purpose: read the next range of job IDs from both tables in one snapshot, so that a job that moves is not missed
-- params:  after bigint, rows bigint, tenant_id bigint (null: all), keys text[] (null: no arguments), internal text[]
-- returns: the end of the range (null: it is the last), and as JSON each job's id, tenant_id, whether its type is
--          internal, and its arguments if it is internal or they have one of the keys
-- moves:
-- locks:   none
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
select (select id from edge), coalesce(json_agg(json_build_array(id, tenant_id, is_internal, arguments)), '[]')::text
from candidate
where is_internal or %(keys)s::text[] is null or arguments ?| %(keys)s::text[]
