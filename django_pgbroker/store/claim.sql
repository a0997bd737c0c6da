-- The SQL for claim.py: claim pending jobs. Each claim has a lease and a fencing token.
--
-- A suspect is a job that was running when its worker crashed (suspicion > 0). A job that was ever lost with its worker
-- (lapses > 0) is only claimed into a free slot, and left_behind counts those that a claim skips for lack of one.


-- fragment: candidate_columns
-- The columns of a locked job that lease_candidates reads.
id, ctid as row_version, tenant_id, claim_order, lapses, suspicion, {{ is_limited }} as is_limited


-- fragment: claim_gate
-- The CTE "gate": the job types that a claim may take, and the probes of tripped circuit breakers.
-- Quarantines and breakers are checked here because workers are notified of them with a delay. Each is read once per
-- statement, from an index that is usually empty.
gate as materialized (
    select
        array(
            select id
            from unnest(known) as id
            where id not in (select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }})
              and not exists (select from pgbroker.breaker where state > {{ breaker.closed }} and queue_id = %(queue_id)s::bigint)
        ) as open_types,
        case when exists (select from pgbroker.breaker where state > {{ breaker.closed }}) then known end as probed_types,
        array(select unnest(probe_ids) from pgbroker.breaker where state > {{ breaker.closed }}) as probes
    from (
        select array(
            select id
            from unnest(%(job_type_ids)s::bigint[]) as id
            where id not in (select job_type.id from pgbroker.job_type where quarantined_at is not null)
              and {{ is_registered }}
        ) as known
    ) as unquarantined
)


-- fragment: hand_over
-- Pass jobs that are locked but need keys to lock_job_keys and admit_jobs, in settings that last for the transaction.
-- $1: their IDs in order, $2: how many may be claimed, $3: how many of those have a free slot, $4: left_behind.
-- The expression is always true, for use in WHERE. It also leaves the statement's duration for read_poll_status.
(
    select set_config('pgbroker.limited_jobs', ($1)::text, true)
        || set_config('pgbroker.slots', array[$2, $3, $4]::text, true)
        || set_config('pgbroker.claim_seconds', array[date_part('epoch', clock_timestamp() - pgbroker.clock())]::text, true)
) is not null


-- fragment: has_claim_permit
-- Whether try_claim_permit succeeded in this transaction, or the claim needs no permit.
(not %(needs_permit)s::boolean or ({{ passed('pgbroker.claim_permit', boolean[]) }})[1])


-- fragment: is_claimable
-- Whether the row "job" is pending and this worker can take it. $1: as for can_take
state = {{ job.pending }} and {{ can_take($1) }}


-- fragment: can_take
-- Whether this worker can take the row "job" from the queue, apart from its state. It reads the CTE of claim_gate.
-- $1: its payload version, or null if the caller checks it later
queue_id = %(queue_id)s::bigint
and expires_at > pgbroker.clock()
and job_type_id = any ((select open_types from gate)::bigint[])
and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
and (select cardinality(open_types) > 0 from gate)
and suspicion <= %(most_suspicion)s::bigint
and {{ is_known_version($1) }}


-- fragment: is_limited
-- Whether job_keys would return a key for the row "job".
(sequence_id is not null or {{ has_limit }})


-- fragment: has_limit
-- Whether a concurrency or rate limit applies to the row "job". Each subquery runs once per statement.
(
    job_type_id in (select job_type_id from pgbroker.limit_job_type)
    or queue_id in (select target_id from pgbroker.job_limit where scope = {{ scope.queue }})
    or tenant_id in (select target_id from pgbroker.job_limit where scope = {{ scope.tenant }} and kind <> {{ limit.weight }})
    or exists (select from pgbroker.job_limit where scope = {{ scope.tenant }} and target_id = 0 and kind <> {{ limit.weight }})
)


-- fragment: lease_candidates
-- The end of a claim: lease the jobs in the CTE "candidate" and the breakers' probes, and hand over those that need keys.
-- Candidates have candidate_columns and "turn", which orders them before claim_order does.
-- $1: for read_poll_status, a JSON object with the epoch of the first claim_order by tenant, and under 0 for any other
-- A probe that has failed is no longer a probe, and this may be the transaction that records the failure.
probe as materialized (
    select {{ candidate_columns }}, 0 as turn
    from pgbroker.job
    where id = any ((select probes from gate)::bigint[])
      and job_type_id = any ((select probed_types from gate)::bigint[])
      and job_type_id <> all ((select open_types from gate)::bigint[])
      and queue_id = %(queue_id)s::bigint
      and state not in ({{ job.running }}, {{ job.scheduled }}, {{ job.blocked }}, {{ job.parked }})
      and expires_at > pgbroker.clock()
      and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
      and (
          select count(*)
          from pgbroker.breaker
          where breaker.state > {{ breaker.closed }}
            and (breaker.queue_id = job.queue_id or job.job_type_id = any (job_type_ids))
            and (
                job.id <> all (probe_ids)
                or (
                    select count(*)
                    from pgbroker.execution
                    where job_id = job.id
                      and outcome in ({{ outcome.failed }}, {{ outcome.timed_out }}, {{ outcome.lost }})
                      and finished_at >= breaker.changed_at
                      and leased_at >= breaker.changed_at
                ) > 0
            )
      ) = 0
      and suspicion <= %(most_suspicion)s::bigint
      and {{ is_known_version({{ payload_version }}) }}
    for no key update skip locked
),
ranked as materialized (
    select
        id, row_version, lapses, suspicion, is_limited,
        row_number() over (order by suspicion desc, lapses > 0 desc, turn, claim_order, id) as rank
    from (select * from candidate union all select * from probe) as found
),
eligible as not materialized (
    select *
    from ranked
    where (lapses = 0 or rank <= %(begin)s::bigint)
      and (
          suspicion = 0
          or suspicion = (select max(suspicion) from ranked) and rank <= coalesce((%(suspect_room)s::bigint[])[suspicion], 1)
      )
),
left_behind as materialized (
    select count(*) as jobs from ranked where lapses > 0 and rank > %(begin)s::bigint
),
claimed as (
    {{ lease_jobs(
        ctid = any (array(
            select row_version from eligible where not is_limited and rank <= %(batch)s::bigint + (select count(*) from probe)
        )),
        case when suspicion = 0 and id = any (array(select id from ranked where rank <= %(begin)s::bigint)) then pgbroker.clock() end
    ) }}
)
{{ claimed_jobs((select jobs from left_behind), null, null) }}
where {{ hand_over(
    array(select id from eligible where is_limited order by rank),
    %(batch)s::bigint - (select count(*) from claimed),
    %(begin)s::bigint - (
        select count(*) from claimed where suspicion > 0 or id = any (array(select id from ranked where rank <= %(begin)s::bigint))
    ),
    (select jobs from left_behind)
) }}
  and (select set_config('pgbroker.first_orders', ($1)::text, true)) is not null


-- fragment: next_tenant
-- The first tenant with an ID above $1 that has a job this worker can take from a fair queue, or null.
(
    select fair_tenant_id
    from pgbroker.job
    where fair_tenant_id > $1 and {{ is_claimable({{ payload_version }}) }}
    order by fair_tenant_id, claim_order, id
    limit 1
)


-- fragment: queue_candidates
-- Lock the first jobs that this worker can take from the queue, starting at the parameter floor.
select {{ candidate_columns }}
from pgbroker.job
where claim_order >= to_timestamp(%(floor)s::float8)
  and {{ has_claim_permit }}
  and {{ is_claimable({{ payload_version }}) }}
order by claim_order, id
limit %(scan)s::bigint
for no key update skip locked


-- fragment: tenant_candidates
-- The CTE "candidate" of a fair claim. $1: a query that locks shares.jobs jobs of the tenant shares.tenant_id
candidate as materialized (
    select taken.*, (row_number() over (partition by shares.tenant_id order by claim_order, id) - 1 + delay) / jobs as turn
    from shares
    cross join lateral ($1) as taken
)


-- fragment: tenant_jobs
-- The jobs that this worker can take from the tenant $1 in a fair queue, in order from the claim_order $2.
-- With "=", the planner could choose job_claim and read every other tenant's jobs.
from pgbroker.job
where fair_tenant_id between $1 and $1 and claim_order >= $2 and {{ is_claimable({{ payload_version }}) }}
order by fair_tenant_id, claim_order, id


-- fragment: tenant_shares
-- The recursive CTE "ring" with the tenants that have jobs, and "shares" with the number of jobs for each.
-- The arguments find the first such tenant after $1: the parameter after_tenant, $2: ring.tenant_id, $3: 0.
ring (tenant_id, first_id) as (
    select id, id
    from (select coalesce($1, $3) as id offset 0) as first
    where id is not null
    union all
    select next.id, first_id
    from ring
    cross join lateral (select coalesce($2, $3) as id offset 0) as next
    where next.id <> first_id
),
weighted as materialized (
    select tenant_id, {{ tenant_weight(tenant_id) }} as weight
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
)


-- name: try_claim_permit
-- purpose: try to take one of the few permits for a large claim, and pass the result to claim_jobs
-- params:  group text (the same for workers that can claim the same jobs), permits bigint
-- returns: whether this transaction has a permit
-- locks:   one transaction-scoped advisory lock, never waited for
-- The advisory lock keys change every second, so a frozen worker cannot keep its permit.
select (set_config('pgbroker.claim_permit', array[exists (
    select
    from generate_series(1, %(permits)s::bigint) as permit
    where pg_try_advisory_xact_lock(
        hashtextextended(concat('pgbroker.claim ', %(group)s::text, date_trunc('second', pgbroker.clock())), permit)
    )
)]::text, true)::boolean[])[1];


-- name: claim_jobs
-- purpose: lease pending jobs of one queue in claim order, each with its own fencing token
-- params:  queue_id bigint, job_type_ids bigint[] (types this worker knows), floor float8 (epoch of the lowest
--          claim_order to scan), batch bigint, scan bigint (how many to scan; more than batch while jobs are being
--          parked), begin bigint (how many start immediately; a job whose lease has expired before is only claimed as
--          one of these), lease_seconds float8, worker_id bigint, registration text, versions bigint[] (see
--          is_known_version), most_suspicion bigint (suspects above it are skipped), suspect_room bigint[] (how many
--          suspects to take for each suspicion level, or 1 if it is not listed; all have the same suspicion, and the
--          worker records their start later), needs_permit boolean (scan no jobs unless try_claim_permit succeeded)
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows in claim order, skipping locked rows; never waits
-- index:   job_claim
-- Jobs that are subject to a limit or a sequence are only locked. Only admit_jobs leases them.
with {{ claim_gate }},
candidate as materialized (
    select *, 0 as turn from ({{ queue_candidates }}) as found
),
{{ lease_candidates({{ first_queue_order }}) }};


-- name: prefetch_jobs
-- purpose: a cheaper claim_jobs for a backlog of ordinary jobs, none of which starts at once
-- params:  queue_id bigint, job_type_ids bigint[], floor float8, batch bigint, lease_seconds float8, worker_id bigint,
--          registration text, versions bigint[], most_suspicion bigint, needs_permit boolean (all as for claim_jobs)
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows in claim order, skipping locked rows; never waits
-- index:   job_claim
-- Probes, suspects, limited jobs, unknown payload versions and jobs whose lease has expired before are left to claim_jobs.
-- They make the batch short, so the caller must follow a short batch with that statement.
-- Jobs are updated by ctid for the same reason as in lease_jobs.
with {{ claim_gate }},
locked as materialized (
    select array_agg(id order by id) as ids, array_agg(ctid order by id) as row_versions
    from (
        select id, ctid
        from pgbroker.job
        where claim_order >= to_timestamp(%(floor)s::float8)
          and {{ has_claim_permit }}
          and (select cardinality(probes) = 0 from gate)
          and {{ is_claimable(null) }}
        order by claim_order, id
        limit %(batch)s::bigint
        for no key update skip locked
    ) as candidate
)
update pgbroker.job as job
{{ set_lease(null) }}
from (
    select
        (select row_versions from locked)[width_bucket(job_id, (select ids from locked))] as row_version,
        {{ claimed_payload }}
    from pgbroker.job_payload
    where job_id = any ((select ids from locked)::bigint[])
    offset 0
) as payload
where job.ctid = payload.row_version
  and lapses = 0
  and suspicion = 0
  and not {{ is_limited }}
  and {{ is_known_version(payload.version) }}
returning {{ claimed_columns(0, null, null) }};


-- name: claim_fair_jobs
-- purpose: like claim_jobs, but share the batch among the queue's tenants by weight
-- params:  queue_id bigint, job_type_ids bigint[], batch bigint, scan bigint, begin bigint, lease_seconds float8,
--          worker_id bigint, registration text, versions bigint[], most_suspicion bigint,
--          suspect_room bigint[] (as in claim_jobs),
--          after_tenant bigint (the tenant served last), phase float8 (from 0 up to 1)
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows, skipping locked rows; never waits
-- index:   job_fair
-- One index probe finds each of the next tenants that have work, whatever their backlog. Their weights are laid end to end
-- and cut at equal distances, starting at the phase, so that each gets its exact share over several polls, even of one job.
-- A limit may admit only the first few candidates. So tenants are ordered randomly, weighted by their share.
with recursive {{ claim_gate }},
{{ tenant_shares({{ next_tenant(%(after_tenant)s::bigint) }}, {{ next_tenant(ring.tenant_id) }}, {{ next_tenant(0) }}) }},
{{ tenant_candidates(
    select * from (
        select {{ candidate_columns }} {{ tenant_jobs(shares.tenant_id, '-infinity') }} limit shares.jobs for no key update skip locked
    ) as locked
) }},
{{ lease_candidates({{ first_tenant_orders(true) }}) }};


-- name: lease_again
-- purpose: lease interrupted jobs again for run_jobs(deliver_twice=True), without admitting them against their limits
-- params:  ids bigint[], lease_seconds float8, worker_id bigint
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows
-- index:   job_pkey
with claimed as (
    {{ lease_jobs(id = any (%(ids)s::bigint[]) and state = {{ job.pending }}, pgbroker.clock()) }}
)
{{ claimed_jobs(0, null, null) }};


-- name: find_job_status
-- purpose: read the status and worker of a live or finished job, before running it manually
-- params:  id bigint
-- returns: state, queue, whether the queue is paused, job type, worker name (or null), leased_at, available_at and
--          finished_at as epoch times, whether it has expired, whether a limit or a sequence applies; no row if the job
--          is unknown
-- index:   job_pkey
select
    found.state,
    queue.name,
    queue.paused_at is not null,
    (select name from pgbroker.job_type where job_type.id = found.job_type_id),
    (select name from pgbroker.worker where worker.id = found.worker_id),
    extract(epoch from found.leased_at)::float8,
    extract(epoch from found.available_at)::float8,
    extract(epoch from found.finished_at)::float8,
    found.is_expired,
    found.is_limited
from (
    select state, queue_id, job_type_id, worker_id, leased_at, available_at, null::timestamptz as finished_at,
        expires_at <= pgbroker.clock() as is_expired, {{ is_limited }} as is_limited
    from pgbroker.job
    where id = %(id)s::bigint
    union all
    select state, queue_id, job_type_id, null, null, available_at, finished_at, false, false
    from pgbroker.archived_job
    where id = %(id)s::bigint
) as found
join pgbroker.queue on queue.id = found.queue_id
limit 1;


-- name: promote_one_job
-- purpose: make a scheduled job pending before it is due, to run it manually
-- params:  id bigint
-- moves:   scheduled -> pending
-- locks:   the job row, skipped if it is locked
-- index:   job_pkey
update pgbroker.job
set state = {{ job.pending }}, available_at = least(available_at, pgbroker.clock())
where id = any (array(select id from pgbroker.job where id = %(id)s::bigint and state = {{ job.scheduled }} for no key update skip locked));


-- name: claim_one_job
-- purpose: lease one pending job by its ID, even in a paused queue, and mark it as started
-- params:  id bigint, lease_seconds float8, worker_id bigint
-- returns: a ClaimedJob; no row when it is not pending, has expired, is locked or just changed, or is left to admit_jobs
-- moves:   pending -> running
-- locks:   the job row, skipped if it is locked
-- index:   job_pkey
with candidate as materialized (
    select {{ candidate_columns }}
    from pgbroker.job
    where id = %(id)s::bigint
      and state = {{ job.pending }}
      and expires_at > pgbroker.clock()
    for no key update skip locked
),
claimed as (
    {{ lease_jobs(ctid = (select row_version from candidate where not is_limited), pgbroker.clock()) }}
)
{{ claimed_jobs(0, null, null) }}
where {{ hand_over(array(select id from candidate where is_limited), 1, 1, 0) }};
