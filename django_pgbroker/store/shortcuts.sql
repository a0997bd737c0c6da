-- Cheaper claims for a queue with very little work, where starting a large plan is most of a statement's cost.
-- They take only ordinary jobs, and leave everything else to claim_jobs. worker/fetching/shortcuts.py chooses them.


-- fragment: is_ordinary
-- Whether the row "job" is under no limit, and was never lost with a worker.
lapses = 0 and suspicion = 0 and not {{ has_limit }}


-- fragment: shortcut_gate
-- Like claim_gate, but any tripped breaker or quarantined job type closes it for all jobs.
gate as materialized (
    select %(job_type_ids)s::bigint[] as open_types
    where {{ is_registered }}
      and not exists (select from pgbroker.breaker where state > {{ breaker.closed }})
      and not exists (select from pgbroker.job_type where quarantined_at is not null)
)


-- name: claim_only_job
-- purpose: lease a queue's only job, or with takes_first the first of two, if no scheduled job is about to be due
-- params:  queue_id bigint, job_type_ids bigint[], lease_seconds float8, worker_id bigint, registration text,
--          versions bigint[], most_suspicion bigint (all as for claim_jobs), due_from float8 (an epoch time),
--          due_seconds float8 (how far to look ahead), takes_first boolean (ignored in a fair queue)
-- returns: a ClaimedJob whose left_behind is 1 if this worker could take another, or no row
-- moves:   pending -> running
-- locks:   one job row, skipping locked rows; never waits
-- index:   job_claim, job_due
-- The other job isn't locked, because it may have its own responder, which would skip it. More jobs are a burst.
with {{ shortcut_gate }},
waiting as materialized (
    select id
    from pgbroker.job
    where {{ is_claimable({{ payload_version }}) }}
    order by claim_order, id
    limit 3
),
claimed as (
    {{ lease_jobs(
        ctid = (
            select ctid
            from pgbroker.job
            where {{ is_claimable({{ payload_version }}) }}
            order by claim_order, id
            limit 1
            for no key update skip locked
        )
        and sequence_id is null and {{ is_ordinary }}
        and (select count(*) from waiting) <= 1 + (%(takes_first)s::boolean and fair_tenant_id is null)::int
        and ({{ seconds_to_next_due }} < %(due_seconds)s::float8) is not true,
        pgbroker.clock()
    ) }}
)
{{ claimed_jobs((select count(*) - 1 from waiting), null, null) }};


-- name: claim_successors
-- purpose: lease the next job of each free sequence whose key this transaction holds, without a wake or an admission
-- params:  queue_id bigint, job_type_ids bigint[], begin bigint, lease_seconds float8, worker_id bigint, registration text,
--          versions bigint[], most_suspicion bigint (all as for claim_jobs)
-- returns: one ClaimedJob per row, unordered
-- moves:   parked -> pending, pending -> running
-- locks:   job rows, skipping locked rows; lock_freed_keys has locked the keys
-- index:   job_pkey, job_sequence, job_claim, limit_key_pkey
-- It claims nothing while any other job is pending, because that job may have to go first.
-- A key keeps its lower bounds, which remain valid. The next admit_jobs moves them up.
with {{ shortcut_gate }},
head as materialized (
    select job.id, job.ctid as job_version, limit_key.ctid as key_version
    from unnest({{ passed('pgbroker.held_keys', bigint[]) }}) as held (id)
    cross join lateral (
        select ctid, id, job_ids, first_job_id, next_transaction_id, open_transaction_ids
        {{ find_key(held.id) }}
    ) as limit_key
    cross join lateral (select {{ oldest_in_sequence }} as id offset 0) as oldest
    cross join lateral (
        select ctid, * from pgbroker.job where job.id = oldest.id offset 0 for no key update skip locked
    ) as job
    where cardinality({{ running_jobs }}) = 0
      and (state = {{ job.pending }} or parked_on = held.id) and sequence_id = held.id
      and {{ can_take({{ payload_version }}) }} and {{ is_ordinary }}
      and (
          select id
          from pgbroker.job
          where queue_id = %(queue_id)s::bigint and state = {{ job.pending }} and job_type_id = any (%(job_type_ids)s::bigint[])
            and (sequence_id = any ({{ passed('pgbroker.held_keys', bigint[]) }})) is not true
          order by claim_order, id
          limit 1
      ) is null
    limit %(begin)s::bigint
),
claimed as (
    update pgbroker.job as job
    {{ set_lease(pgbroker.clock()) }}, parked_reason = null, parked_on = null
    where ctid = any (array(select job_version from head))
    returning {{ leased_columns }}, sequence_id
),
saved as (
    update pgbroker.limit_key
    set job_ids = array[head.id], used_at = pgbroker.clock()
    from head
    where limit_key.ctid = key_version
)
{{ claimed_jobs(0, array[sequence_id], null) }};
