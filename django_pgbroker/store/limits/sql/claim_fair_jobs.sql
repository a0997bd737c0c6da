-- purpose: like claim_jobs, but share the batch among the queue's tenants by weight
-- params:  queue_id bigint, job_type_ids bigint[], batch bigint, scan bigint, begin bigint, lease_seconds float8,
--          worker_id bigint, registration text, versions bigint[], most_suspicion bigint,
--          suspect_room bigint[] (as in claim_jobs),
--          after_tenant bigint (the tenant served last), phase float8 (from 0 up to 1), default_weight bigint
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows, skipping locked rows; never waits
-- index:   job_fair
-- One index probe finds each of the next tenants that have work, whatever their backlog. Their weights are laid end to end
-- and cut at equal distances, starting at the phase, so that each gets its exact share over several polls, even of one job.
-- A limit may admit only the first few candidates. With exponential delays, a tenant is first in proportion to its share.
with recursive {{ claim_gate }},
ring (tenant_id, first_id) as (
    select id, id
    from (select coalesce({{ next_tenant(%(after_tenant)s::bigint) }}, {{ next_tenant(0) }}) as id offset 0) as first
    where id is not null
    union all
    select next.id, first_id
    from ring
    cross join lateral (select coalesce({{ next_tenant(ring.tenant_id) }}, {{ next_tenant(0) }}) as id offset 0) as next
    where next.id <> first_id
),
weighted as materialized (
    select
        tenant_id,
        coalesce(
            (select maximum from pgbroker.job_limit where scope = {{ scope.tenant }} and target_id = tenant_id and kind = {{ limit.weight }}),
            (select maximum from pgbroker.job_limit where scope = {{ scope.tenant }} and target_id = 0 and kind = {{ limit.weight }}),
            %(default_weight)s::bigint
        )::float8 as weight
    from ring
    limit greatest(32, %(scan)s::bigint / 4)
),
shares as materialized (
    select
        tenant_id, -ln(1 - random()) as delay,
        floor(%(scan)s::bigint * sum(weight) over up_to / sum(weight) over () + %(phase)s::float8)::bigint
            - floor(%(scan)s::bigint * (sum(weight) over up_to - weight) / sum(weight) over () + %(phase)s::float8)::bigint as jobs
    from weighted
    window up_to as (order by tenant_id)
),
candidate as materialized (
    select taken.*, (row_number() over (partition by shares.tenant_id order by claim_order, id) - 1 + delay) / jobs as turn
    from shares
    cross join lateral (
        select {{ candidate_columns }}
        from pgbroker.job
        -- With "=", the planner could choose job_claim and read every other tenant's jobs.
        where fair_tenant_id between shares.tenant_id and shares.tenant_id and {{ is_claimable({{ payload_version }}) }}
        order by fair_tenant_id, claim_order, id
        limit shares.jobs
        for no key update skip locked
    ) as taken
),
{{ lease_candidates }}
