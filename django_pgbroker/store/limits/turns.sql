-- The SQL with which admission.py lets the tenants of fair queues take turns on a limit's key. Other projects never send it.
--
-- This is start-time fair queueing. limit_key.turns has, by tenant ID, the cost that each tenant has used ahead of the
-- others, divided by its weight. The tenant with the least goes next, and equal ones go in a ring that starts after
-- last_tenant_id. The jobs of other queues keep their claim order, and are the tenant 0.
--
-- Waking and admission must agree on which job is first, or a woken job is parked again forever. So the order depends only
-- on the key's row. It remembers up to 32 tenants, so the first job is always among the next 64 tenants of the ring, and
-- no more are read. More tenants than that take turns job by job.


-- fragment: contested_keys
-- The key_turns rows of the held keys that jobs are parked on, with their kind and the number of jobs that fit.
select shared.*, room.*
from (select * from ({{ key_turns({{ passed('pgbroker.held_keys', bigint[]) }}) }}) as shared where waiting_tenants <> '{}' offset 0) as shared
cross join lateral (
    select kind = {{ limit.rate }} as is_rate, {{ jobs_with_room }} as fitting_jobs
    from ({{ key_usage(array[shared.id], true) }}) as usage
    offset 0
) as room


-- fragment: key_turns
-- The turns on the keys in the bigint[] $1 that tenants can share. waiting_tenants has the next tenants of the ring with jobs
-- parked on the key, in order.
select
    shared.*,
    case when shared.parked_from < 'infinity' then array(
        with recursive ring (tenant_id, first_id) as (
            select coalesce(shared.last_tenant_id, 0), null::bigint
            union all
            select next.id, coalesce(first_id, next.id)
            from ring
            cross join lateral (
                select coalesce({{ next_parked_tenant(shared, ring.tenant_id) }}, {{ next_parked_tenant(shared, -1) }}) as id offset 0
            ) as next
            where next.id <> coalesce(first_id, -1)
        )
        select ring.tenant_id from ring where first_id is not null limit 64
    ) else '{}' end as waiting_tenants
from unnest($1) as wanted_key (id)
cross join lateral (
    select
        id, ctid as row_version, limit_id > 0 and tenant_id is null as is_shared, parked_from, turns, last_tenant_id,
        {{ assumed_cost }} as assumed_cost
    {{ find_key(wanted_key.id) }}
) as shared
where is_shared
offset 0


-- fragment: needed_turns
-- The keys that the handed-over jobs need, in order, with the job's tenant for the turns.
select needed.*, job.*
from {{ needed_keys }}
cross join lateral (
    select {{ turn_tenant }} as tenant_id, claim_order, state from pgbroker.job where job.id = job_id offset 0
) as job


-- fragment: next_parked_tenant
-- The first tenant with an ID above $2 that has a job parked on the key_turns row $1, or null.
(select {{ turn_tenant }} {{ parked_by_tenant($1, > $2) }} limit 1)


-- fragment: parked_by_tenant
-- The jobs that are parked on the key_turns row $1, by tenant. $2: a comparison for the tenant's ID
-- ">= 0" is the predicate that keeps other statements off the index.
from pgbroker.job
where {{ turn_tenant }} >= 0 and {{ turn_tenant }} $2 and {{ is_parked_on($1.id, $1.parked_from) }}
order by {{ turn_tenant }}, claim_order, job.id


-- fragment: parked_next
-- Each waiting tenant's share of $2 jobs that are parked on the key_turns row $1, rounded up, and the oldest $2.
select *, {{ turn_tenant }} as tenant_id
from (
    select *
    from ({{ parked_jobs($1.id, $1.parked_from) }} limit $2) as oldest
    where {{ turn_tenant }} = any ($1.waiting_tenants)
    union
    select own.*
    from (
        select tenant_id, ceil(($2) * weight / sum(weight) over ())::bigint as jobs
        from (select tenant_id, {{ tenant_weight(tenant_id) }} as weight from unnest($1.waiting_tenants) as tenant_id offset 0) as weighted
    ) as share
    cross join lateral (
        select id, claim_order, queue_id, fair_tenant_id
        {{ parked_by_tenant($1, between share.tenant_id and share.tenant_id) }}
        limit share.jobs
    ) as own
) as found


-- fragment: turn
-- An array that orders jobs on the key_turns row $1, by their tenant_id and their place among that tenant's jobs.
-- Only admission reads a job's real cost.
array[
    coalesce(($1.turns ->> tenant_id::text)::float8, 0)
        + case when place > 1 then (place - 1) * $1.assumed_cost / {{ tenant_weight(tenant_id) }} else 0 end,
    tenant_id + case when tenant_id <= coalesce($1.last_tenant_id, 0) then 1e15::float8 else 0 end
]


-- fragment: turn_tenant
-- The tenant that a job takes turns for, as in the index job_parked_fair. Row-level security wouldn't let it use coalesce().
case when fair_tenant_id is null then 0 else fair_tenant_id end


-- name: check_turns
-- purpose: pass on to admit_jobs which of the handed-over jobs must leave a key to a parked job
-- index:   limit_key_pkey, job_pkey, job_parked, job_parked_fair
-- The handed-over jobs stand in one line with the parked ones, so woken jobs have the places that they were woken for.
-- Admission goes by the claim's order, so the jobs that the slots don't reach are out of turn too. Under a rate limit,
-- places and room are guesses that would hold back the wrong jobs, so only the tenants are compared.
-- Two keys can order the tenants differently, and would turn away each other's first job. So one key decides for each job:
-- first a rate limit with costs, where cheap jobs could otherwise starve a costly one. Equal keys are drawn by lot, so
-- that none is always passed over.
with contested as materialized (
    select *, random() as lot from ({{ contested_keys }}) as found
),
line as (
    select *, case when is_rate then 1 else row_number() over (partition by id, tenant_id order by claim_order, job_id) end as place
    from (
        select contested.*, tenant_id, claim_order, job_id, position
        from (select * from ({{ needed_turns }}) as found where exists (select from contested)) as needed
        -- A full join can't become a nested loop, whatever the estimates.
        full join contested on contested.id = key_id
        where coalesce(position, 0) > 0
        union all
        select contested.*, tenant_id, claim_order, parked.id, null
        from contested
        cross join lateral ({{ parked_next(contested, 1) }}) as parked
    ) as jobs
)
select set_config('pgbroker.out_of_turn', array(
    select case when id is not null then
        is_behind and id = first_value(id) over (partition by job_id order by is_rate desc nulls last, assumed_cost = 1, lot)
    end
    from (
        select
            id, is_rate, assumed_cost, lot, job_id, position,
            bool_or(position is null) over ahead or (not is_rate and row_number() over ahead > greatest(fitting_jobs, 1)) as is_behind
        from line
        window ahead as (partition by id order by {{ turn(line) }}, claim_order, job_id)
    ) as ordered
    where position is not null
    order by position
)::text, true) is null;


-- name: save_turns
-- purpose: charge the jobs that admit_jobs has leased to their tenants
-- locks:   nothing new; the transaction holds the keys
-- index:   limit_key_pkey, job_pkey
-- The lowest start among the served tenants becomes the new zero. The ring only moves when tenants are forgotten.
-- The last 16 are kept, so that a woken job keeps its turn when later ones are claimed first. A key that no job waits for
-- has no turns.
with served as materialized (
    select jsonb_object_agg(key_id, used) as by_key, array_agg(key_id) as key_ids
    from (
        select key_id, jsonb_object_agg(tenant_id, used) as used
        from (
            select key_id, tenant_id, sum(cost) / {{ tenant_weight(tenant_id) }} as used
            from ({{ needed_turns }}) as needed
            where state = {{ job.running }}
            group by key_id, tenant_id
        ) as by_tenant
        group by key_id
    ) as by_key
),
turned as materialized (
    select row_version, next.*
    from ({{ key_turns((select key_ids from served)) }}) as shared
    cross join lateral (select (select by_key from served) -> shared.id::text as used offset 0) as own
    cross join lateral (
        select
            jsonb_object_agg(tenant_id, ahead) filter (where is_kept and parked_from < 'infinity') as turns,
            (array_agg(tenant_id order by place) filter (where not is_kept))[1] as last_tenant_id
        from (
            select *, row_number() over backward as place, count(*) over () <= 32 or row_number() over backward <= 16 as is_kept
            from (
                select tenant_id, start + coalesce(cost, 0) - min(start) filter (where cost is not null) over () as ahead
                from (
                    select
                        tenant_id::bigint, (used ->> tenant_id)::float8 as cost,
                        coalesce((shared.turns ->> tenant_id)::float8, 0) as start
                    from jsonb_object_keys(used || coalesce(shared.turns, '{}')) as tenant_id
                ) as starts
            ) as moved
            where ahead > 0
            window backward as (order by tenant_id > coalesce(shared.last_tenant_id, 0), tenant_id desc)
        ) as placed
    ) as next
    where next.turns is distinct from shared.turns
)
update pgbroker.limit_key
set turns = turned.turns, last_tenant_id = coalesce(turned.last_tenant_id, limit_key.last_tenant_id)
from turned
where limit_key.ctid = row_version;


-- name: line_up_tenants
-- purpose: pass on to wake_parked_jobs the IDs and queues of the next jobs of each held key that tenants wait for
-- index:   limit_key_pkey, job_parked, job_parked_fair
select set_config('pgbroker.lines', coalesce(jsonb_object_agg(shared.id, line.jobs), '{}')::text, true) is null
from ({{ contested_keys }}) as shared
cross join lateral (
    select jsonb_agg(jsonb_build_array(id, queue_id) order by {{ turn(shared) }}, claim_order, id) as jobs
    from (
        select *, row_number() over (partition by tenant_id order by claim_order, id) as place
        from ({{ parked_next(shared, shared.fitting_jobs + 1) }}) as parked
    ) as numbered
) as line
where line.jobs is not null;
