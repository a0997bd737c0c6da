-- Shared fragments for the order in which the tenants of fair queues use a limit's key.
--
-- This is start-time fair queueing. limit_key.turns has, by tenant ID, the cost that each tenant has used ahead of the
-- others, divided by its weight. The tenant with the least goes next, and equal ones go in a ring that starts after
-- last_tenant_id. The jobs of other queues keep their claim order, and count together as the tenant 0.
-- Only the next 32 tenants of the ring are read and remembered, so more than that take turns job by job.


-- fragment: next_parked_tenant
-- The first tenant with an ID above $2 that has a job of a fair queue parked on the key_usage row $1, or null.
(
    select fair_tenant_id
    from pgbroker.job
    where fair_tenant_id > $2 and {{ is_parked_on($1.id, $1.parked_from) }}
    order by fair_tenant_id, claim_order, job.id
    limit 1
)


-- fragment: parked_in_turn
-- At least the first $2 jobs that are parked on the key_usage row $1, in order. The row also has waiting_tenants.
-- Only admission reads a job's cost, so this assumes next_cost.
select
    id, claim_order, queue_id,
    {{ turn($1, tenant_id, case when place > 1 then (place - 1) * $1.next_cost / {{ tenant_weight(tenant_id) }} else 0 end) }} as turn
from (
    select *, coalesce(fair_tenant_id, 0) as tenant_id, row_number() over (partition by fair_tenant_id order by claim_order, id) as place
    from (
        select *
        from ({{ parked_jobs($1.id, $1.parked_from) }} limit $2) as oldest
        where fair_tenant_id is null or fair_tenant_id = any ($1.waiting_tenants)
        union
        select own.*
        from (
            select tenant_id, ceil(($2) * weight / sum(weight) over ())::bigint as jobs
            from (select tenant_id, {{ tenant_weight(tenant_id) }} as weight from unnest($1.waiting_tenants) as tenant_id offset 0) as weighted
        ) as share
        cross join lateral (
            select id, claim_order, queue_id, fair_tenant_id
            from pgbroker.job
            where fair_tenant_id between share.tenant_id and share.tenant_id and {{ is_parked_on($1.id, $1.parked_from) }}
            order by fair_tenant_id, claim_order, id
            limit share.jobs
        ) as own
    ) as found
) as numbered
order by turn, claim_order, id


-- fragment: tenant_weight
-- The weight of the tenant with the ID $1.
coalesce(
    (select maximum from pgbroker.job_limit where scope = {{ scope.tenant }} and target_id = $1 and kind = {{ limit.weight }}),
    (select maximum from pgbroker.job_limit where scope = {{ scope.tenant }} and target_id = 0 and kind = {{ limit.weight }}),
    {{ default_weight }}
)::float8


-- fragment: turn
-- An array that orders the tenants on the key_usage row $1. $2: a tenant's ID, $3: what it is about to use
array[
    coalesce(($1.turns ->> ($2)::text)::float8, 0) + $3,
    $2 + case when $2 <= coalesce($1.last_tenant_id, 0) then 1e15::float8 else 0 end
]


-- fragment: waiting_tenants
-- The next tenants of the ring that have jobs of a fair queue parked on the key_usage row $1, in order. Tenants share
-- neither a sequence nor a chunk.
case when $1.kind > 0 and $1.parked_from < 'infinity' then array(
    with recursive ring (tenant_id, first_id) as (
        select coalesce($1.last_tenant_id, 0), null::bigint
        union all
        select next.id, coalesce(first_id, next.id)
        from ring
        cross join lateral (
            select coalesce({{ next_parked_tenant($1, ring.tenant_id) }}, {{ next_parked_tenant($1, 0) }}) as id offset 0
        ) as next
        where next.id <> coalesce(first_id, 0)
    )
    select tenant_id from ring where first_id is not null limit 32
) else '{}' end
