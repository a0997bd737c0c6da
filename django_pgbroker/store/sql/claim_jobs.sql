-- purpose: take up to a limit of pending jobs of one queue, each with a lease and a fencing token of its own
-- params:  queue_id bigint, job_type_ids bigint[] (types this worker knows), floor float8 (epoch of the lowest claim_order
--          to look at), batch bigint, begin bigint (how many begin at once; a job whose lease has lapsed before is taken
--          only as one of these), lease_seconds float8, worker_id bigint, registration text, versions bigint[] (see
--          is_known_version), most_suspicion bigint (one suspect up to it is taken; the worker records its start later)
-- returns: a ClaimedJob a row, in no order
-- moves:   pending -> running
-- locks:   job rows in claim order, skipping rows that others hold; nothing is waited for
-- index:   job_claim
-- A type in quarantine gives nothing, and what tripped breakers guard only what is a probe of each of them: asked here, as
-- workers hear of it later. Each question is asked once a statement, of an index that is empty as a rule. A probe that has
-- failed is none any more, and this may be the transaction that records it.
with gate as materialized (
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
),
candidate as materialized (
    select id, claim_order, lapses, suspicion
    from pgbroker.job
    where queue_id = %(queue_id)s::bigint
      and state = {{ job.pending }}
      and claim_order >= to_timestamp(%(floor)s::float8)
      and expires_at > pgbroker.clock()
      and job_type_id = any ((select open_types from gate)::bigint[])
      and limit_ids is null
      and sequence_id is null
      and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
      and (select cardinality(open_types) > 0 from gate)
      and suspicion <= %(most_suspicion)s::bigint
      and {{ is_known_version }}
    order by claim_order, id
    limit %(batch)s::bigint
    for no key update skip locked
),
probe as materialized (
    select id, claim_order, lapses, suspicion
    from pgbroker.job
    where id = any ((select probes from gate)::bigint[])
      and job_type_id = any ((select probed_types from gate)::bigint[])
      and job_type_id <> all ((select open_types from gate)::bigint[])
      and queue_id = %(queue_id)s::bigint
      and state not in ({{ job.running }}, {{ job.scheduled }}, {{ job.blocked }}, {{ job.parked }})
      and expires_at > pgbroker.clock()
      and limit_ids is null
      and sequence_id is null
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
      and {{ is_known_version }}
    for no key update skip locked
),
ranked as materialized (
    select id, lapses, suspicion, row_number() over (order by suspicion > 0 desc, lapses > 0 desc, claim_order, id) as rank
    from (select * from candidate union all select * from probe) as found
),
claimed as (
    {{ lease_jobs(
        select id from ranked where (lapses = 0 or rank <= %(begin)s::bigint) and (suspicion = 0 or rank = 1),
        case when suspicion = 0 and id = any (array(select id from ranked where rank <= %(begin)s::bigint)) then pgbroker.clock() end
    ) }}
)
{{ claimed_jobs((select count(*) from ranked where lapses > 0 and rank > %(begin)s::bigint)) }}
