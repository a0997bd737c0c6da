-- Shared fragments for claims that start at a lower bound, to skip the dead index entries that a long transaction keeps.
-- worker/fetching/bounds.py chooses the bounds.


-- fragment: claim_floor
-- The lowest claim_order that a claim scans for the tenant $1. The parameter tenant_floors maps tenant IDs to epoch
-- times, and floor applies to all other tenants. Under row-level security, an index can use it only from a subquery.
to_timestamp(coalesce((%(tenant_floors)s::jsonb ->> ($1)::text)::float8, %(floor)s::float8))


-- fragment: first_queue_order
-- The argument of lease_candidates for a queue that isn't fair.
(
    select jsonb_build_object(0, date_part('epoch', coalesce(min(claim_order), {{ present_order }})))
    from candidate
    where claim_order >= to_timestamp(%(floor)s::float8)
)


-- fragment: first_tenant_orders
-- The argument of lease_candidates for a fair queue. $1: whether a candidate is above its tenant's bound
-- The bound of the other tenants can move only if this claim has seen every tenant with jobs.
(
    select coalesce(jsonb_object_agg(tenant_id, date_part('epoch', first)), '{}') || jsonb_build_object(
        0, case when count(*) = (select count(*) from (select from ring limit (select count(*) + 1 from shares)) as seen) then
            date_part('epoch', coalesce(max(first), {{ present_order }}))
        end
    )
    from (
        select tenant_id, coalesce(min(claim_order) filter (where $1), min(claim_order)) as first from candidate group by tenant_id
    ) as firsts
)


-- fragment: known_jobs
-- The CTE "known": the claimable jobs below their lower bound whose IDs the worker or this transaction knows, in claim
-- order. It reads the CTE of claim_gate. $1: the lower bound of the row "job"
known as materialized (
    select job.id, fair_tenant_id
    from (select distinct unnest(%(job_ids)s::bigint[] || {{ passed('pgbroker.pending_jobs', bigint[]) }}) as id) as wanted
    cross join lateral (select * from pgbroker.job where job.id = wanted.id offset 0) as job
    where claim_order < $1 and {{ is_claimable({{ payload_version }}) }}
    order by claim_order, job.id
)


-- fragment: lock_known_jobs
-- Lock the jobs of the CTE "known" that match $1, one at a time, and return their candidate_columns.
select job.*
from known
cross join lateral (
    select {{ candidate_columns }}
    from (select ctid, * from pgbroker.job where job.id = known.id offset 0 for no key update skip locked) as job
    where {{ is_claimable({{ payload_version }}) }}
) as job
where $1


-- fragment: next_tenant_from_bounds
-- Like next_tenant. A scan can't skip from one tenant's dead entries to the next, so each tenant is probed.
(
    select tenant.id
    from pgbroker.tenant
    where tenant.id > $1
      and (
          tenant.id in (select fair_tenant_id from known)
          or (select true {{ tenant_jobs(tenant.id, (select {{ claim_floor(tenant.id) }})) }} limit 1)
      )
    order by tenant.id
    limit 1
)


-- fragment: note_pending_jobs
-- Pass the bigint[] $1 of pending jobs, which may be below a lower bound, to this transaction's claims and to
-- read_pending_jobs. The expression is always true.
(
    select set_config(
        'pgbroker.pending_jobs', (noted.ids || {{ passed('pgbroker.pending_jobs', bigint[]) }})::text, true
    )
    from (select $1 as ids) as noted
) is not null


-- fragment: present_order
-- The claim_order that a claim reached if it found no job: now, or null if a pause or a breaker may have hidden jobs.
case when (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
    and (select open_types @> %(job_type_ids)s::bigint[] from gate)
then pgbroker.clock() end
