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
        version, arguments::text, headers::text, correlation_id
    from pgbroker.job_payload
    where job_id = any ((select ids from locked)::bigint[])
    offset 0
) as payload
where job.ctid = payload.row_version
  and lapses = 0
  and suspicion = 0
  and not {{ is_limited }}
  and {{ is_known_version(payload.version) }}
returning {{ claimed_columns(0, null) }}
