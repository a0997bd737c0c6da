-- Shared fragments for claims that start at a lower bound, to skip the dead index entries that a long transaction keeps.
-- worker/fetching/bounds.py chooses the bounds.


-- fragment: claim_floor
-- The lowest claim_order that a claim scans for the tenant $1. The parameter tenant_floors maps tenant IDs to epoch
-- times, and floor applies to all other tenants.
to_timestamp(coalesce((%(tenant_floors)s::jsonb ->> ($1)::text)::float8, %(floor)s::float8))


-- fragment: known_jobs
-- The CTE "known": the claimable jobs below their lower bound whose IDs the worker or this transaction knows, in claim
-- order. It reads the CTE of claim_gate. $1: the lower bound of the row "job"
known as materialized (
    select job.id, fair_tenant_id
    from (select distinct unnest(%(job_ids)s::bigint[] || {{ passed('pgbroker.pending_jobs', bigint[]) }}) as id) as wanted
    cross join lateral (select * from pgbroker.job where job.id = wanted.id offset 0) as job
    where %(is_bounded)s::boolean and claim_order < $1 and {{ is_claimable({{ payload_version }}) }}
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
