-- The end of a claim: lease the jobs in the CTE "candidate" and the breakers' probes, and hand over those that need keys.
-- Candidates have candidate_columns and "turn", which orders them before claim_order does.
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
{{ claimed_jobs((select jobs from left_behind), null) }}
where {{ hand_over(
    array(select id from eligible where is_limited order by rank),
    %(batch)s::bigint - (select count(*) from claimed),
    %(begin)s::bigint - (select count(*) from claimed where started_at is not null or suspicion > 0),
    (select jobs from left_behind)
) }}
