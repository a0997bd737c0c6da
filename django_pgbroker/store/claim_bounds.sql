-- The SQL for claim_bounds.py: find the jobs that claims with a lower bound would miss.


-- name: find_skipped_jobs
-- purpose: search one range of the claim index for jobs below the lower bound, and pass them to the next claim
-- params:  queue_id bigint, job_type_ids bigint[], worker_id bigint, registration text, versions bigint[],
--          most_suspicion bigint, floor float8, tenant_floors jsonb (all as for claim_fair_jobs),
--          starts_at float8 and ends_at float8 (the range in epoch seconds), most bigint
-- returns: the number of jobs found, whether a scheduled job in the range is overdue, the seconds that this took
-- moves:
-- locks:   none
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
-- params:
-- returns: their IDs, or null
-- moves:
-- locks:   none
-- index:
select {{ passed('pgbroker.pending_jobs', bigint[]) }};
