-- purpose: lease pending jobs of one queue in claim order, each with its own fencing token
-- params:  queue_id bigint, job_type_ids bigint[] (types this worker knows), floor float8 (epoch of the lowest
--          claim_order to scan), batch bigint, scan bigint (how many to scan; more than batch while jobs are being
--          parked), begin bigint (how many start immediately; a job whose lease has expired before is only claimed as
--          one of these), lease_seconds float8, worker_id bigint, registration text, versions bigint[] (see
--          is_known_version), most_suspicion bigint (suspects above it are skipped), suspect_room bigint[] (how many
--          suspects to take, indexed by suspicion, or one beyond its end; all have the same suspicion, and the worker
--          records their start later), needs_permit boolean (scan no jobs unless try_claim_permit succeeded)
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows in claim order, skipping locked rows; never waits
-- index:   job_claim
-- Jobs that are subject to a limit or a sequence are only locked. Only admit_jobs leases them.
with {{ claim_gate }},
candidate as materialized (
    select {{ candidate_columns }}, 0 as turn
    from pgbroker.job
    where claim_order >= to_timestamp(%(floor)s::float8)
      and {{ has_claim_permit }}
      and {{ is_claimable({{ payload_version }}) }}
    order by claim_order, id
    limit %(scan)s::bigint
    for no key update skip locked
),
{{ lease_candidates }}
