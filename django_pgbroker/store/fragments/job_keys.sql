-- The keys that the jobs in the bigint[] $1 need, one row per job and key: job_id, position (in $1), key_id, limit_id (null
-- for a sequence), tenant_id (null if tenants share the key), key and cost.
-- A tenant's own limit replaces the limit of the same kind for every tenant. Each "exists" runs once and saves a
-- probe per job.
select
    job.id as job_id, wanted.position,
    coalesce({{ key_id(needed.limit_id, coalesce(needed.tenant_id, 0), needed.key) }}, job.sequence_id) as key_id,
    needed.*
from unnest($1) with ordinality as wanted (id, position)
cross join lateral (
    select id, tenant_id, queue_id, job_type_id, sequence_id from pgbroker.job where id = wanted.id offset 0
) as job
cross join lateral (
    select
        limit_id, case when is_per_tenant then job.tenant_id end as tenant_id,
        {{ limit_key_text(given) }} as key,
        case when jsonb_typeof(given -> cost_argument) = 'number' or (
            given -> 'pgbroker.types' ->> cost_argument = 'decimal'
            and given ->> cost_argument ~ '^-?[0-9]{1,99}([.][0-9]{1,99})?(E[+-][0-9]{1,2})?$'
        ) then
            round(least(greatest((given ->> cost_argument)::numeric, 0), 1e9), 6)
        else cost end::float8 as cost
    from pgbroker.limit_job_type
    cross join lateral (
        select defaults || (select {{ limit_arguments }} from pgbroker.job_payload where job_id = job.id) as given offset 0
    ) as payload
    where job_type_id = job.job_type_id
    union all
    select id, null, '', 1
    from pgbroker.job_limit
    where scope = {{ scope.queue }} and target_id = job.queue_id
      and exists (select from pgbroker.job_limit where scope = {{ scope.queue }})
    union all
    select id, job.tenant_id, '', 1
    from pgbroker.job_limit
    where scope = {{ scope.tenant }} and target_id = any (array[0, job.tenant_id]) and kind <> {{ limit.weight }}
      and exists (select from pgbroker.job_limit where scope = {{ scope.tenant }})
      and (
          target_id = job.tenant_id
          or (
              select own.id from pgbroker.job_limit as own
              where own.scope = {{ scope.tenant }} and own.target_id = job.tenant_id and own.kind = job_limit.kind
          ) is null
      )
    union all
    select null, job.tenant_id, coalesce((select headers ->> 'pgbroker.sequence' from pgbroker.job_payload where job_id = job.id), ''), 1
    where job.sequence_id is not null
) as needed
