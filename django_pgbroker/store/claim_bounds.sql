-- The SQL for claims with a lower bound, and for finding the jobs that they would miss.
-- The claims are separate statements, because starting their larger plans would slow down every other poll.


-- name: claim_jobs_from_bound
-- purpose: like claim_jobs, but also claim the known jobs below the floor
-- params:  job_ids bigint[] (see known_jobs), queue_id bigint, job_type_ids bigint[], floor float8, batch bigint,
--          scan bigint, begin bigint, lease_seconds float8, worker_id bigint, registration text, versions bigint[],
--          most_suspicion bigint, suspect_room bigint[], needs_permit boolean (all as for claim_jobs)
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows in claim order, skipping locked rows; never waits
-- index:   job_claim, job_pkey
with {{ claim_gate }},
{{ known_jobs(to_timestamp(%(floor)s::float8)) }},
candidate as materialized (
    select *, 0 as turn
    from (
        {{ lock_known_jobs({{ has_claim_permit }}) }}
        union all
        select * from ({{ queue_candidates }}) as above_floor
    ) as found
    limit %(scan)s::bigint
),
{{ lease_candidates({{ first_queue_order }}) }}
  and {{ note_pending_jobs(array(select id from known)) }};


-- name: claim_fair_jobs_from_bounds
-- purpose: like claim_fair_jobs, but scan each tenant from its lower bound, and also claim the known jobs below it
-- params:  floor float8, tenant_floors jsonb (see claim_floor), job_ids bigint[] (see known_jobs), queue_id bigint,
--          job_type_ids bigint[], batch bigint, scan bigint, begin bigint, lease_seconds float8, worker_id bigint,
--          registration text, versions bigint[], most_suspicion bigint, suspect_room bigint[], after_tenant bigint,
--          phase float8 (all as for claim_fair_jobs)
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows, skipping locked rows; never waits
-- index:   job_fair, job_pkey
with recursive {{ claim_gate }},
{{ known_jobs({{ claim_floor(tenant_id) }}) }},
{{ tenant_shares(
    {{ next_tenant_from_bounds(%(after_tenant)s::bigint) }},
    {{ next_tenant_from_bounds(ring.tenant_id) }},
    {{ next_tenant_from_bounds(0) }}
) }},
{{ tenant_candidates(
    select * from (
        {{ lock_known_jobs(known.fair_tenant_id = shares.tenant_id) }}
        union all
        select * from (
            select {{ candidate_columns }} {{ tenant_jobs(shares.tenant_id, (select {{ claim_floor(shares.tenant_id) }})) }}
            limit shares.jobs
            for no key update skip locked
        ) as above_floor
    ) as found
    limit shares.jobs
) }},
{{ lease_candidates({{ first_tenant_orders(id not in (select id from known)) }}) }}
  and {{ note_pending_jobs(array(select id from known)) }};


-- name: find_skipped_jobs
-- purpose: search one range of the claim index for jobs below the lower bound, and pass them to the next claim
-- params:  queue_id bigint, job_type_ids bigint[], worker_id bigint, registration text, versions bigint[],
--          most_suspicion bigint, floor float8, tenant_floors jsonb (all as for the claim),
--          starts_at float8 and ends_at float8 (the range in epoch seconds), most bigint
-- returns: the number of jobs found, whether a scheduled job in the range is overdue, the seconds that this took
-- index:   job_claim, job_due
with {{ claim_gate }},
skipped as materialized (
    select id
    from pgbroker.job
    where claim_order >= to_timestamp(%(starts_at)s::float8)
      and claim_order < (
          select to_timestamp(least(%(ends_at)s::float8, greatest(%(floor)s::float8, max(value::float8))))
          from jsonb_each_text(%(tenant_floors)s::jsonb)
      )
      and claim_order < {{ claim_floor(tenant_id) }}
      and {{ is_claimable({{ payload_version }}) }}
    order by claim_order, id
    limit %(most)s::bigint
)
select
    (select count(*) from skipped),
    (
        select id
        from pgbroker.job
        where queue_id = %(queue_id)s::bigint
          and state = {{ job.scheduled }}
          and available_at >= to_timestamp(%(starts_at)s::float8)
          and available_at < least(to_timestamp(%(ends_at)s::float8), pgbroker.clock() - interval '2 seconds')
        order by available_at, id
        limit 1
    ) is not null,
    date_part('epoch', clock_timestamp() - pgbroker.clock())
where {{ note_pending_jobs(array(select id from skipped)) }};


-- name: read_pending_jobs
-- purpose: read the jobs that this transaction made pending or found below a lower bound, for the next claims
-- returns: their IDs, or null
select {{ passed('pgbroker.pending_jobs', bigint[]) }};
