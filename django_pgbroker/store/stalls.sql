-- The SQL for stalls.py: find the jobs that should start next, and read what the workers hold instead.


-- fragment: postponing_causes
-- The causes for which a worker returns a job to its queue without counting an attempt or a snooze.
({{ outcome_cause.missing_key }}, {{ outcome_cause.argument_mismatch }}, {{ outcome_cause.no_connection }})


-- fragment: is_postponed
-- Whether the row "job" may be waiting for such a cause. The column keeps it after a later attempt.
(state = {{ job.scheduled }} and snooze_cause in {{ postponing_causes }} and available_at <= pgbroker.clock() + interval '5 minutes')


-- fragment: due_job_columns
-- The columns by which find_due_jobs chooses a job.
id, queue_id, job_type_id, state, claim_order, coalesce(lease_expires_at, available_at) as due_at, expires_at,
(snooze_cause in {{ postponing_causes }}) is true as was_postponed


-- name: find_due_jobs
-- purpose: choose the jobs to watch in each queue and job type: one that workers have postponed, and one other
-- params:  queues text[], head bigint (rows scanned per queue and state), bound bigint (running rows scanned),
--          watched bigint[] (the jobs to choose again if they are still waiting)
-- returns: one DueJob per row
-- index:   job_claim, job_due, job_running, job_pkey, execution_pkey
-- Paused queues, quarantined types and tripped breakers are left out. So are parked and blocked jobs, which covers every
-- limit except a queue's own. A postponed job is due again within five minutes, and is briefly running at each try.
-- A new choice is the head of the queue, or else the oldest job. Jobs that have only just become due come and go in a
-- healthy queue, so they don't count as ahead. A full join can't become a nested loop.
with served as materialized (
    select
        id, name,
        exists (
            select
            from pgbroker.job_limit as own
            where own.scope = {{ scope.queue }} and own.target_id = queue.id
              and (own.maximum = 0 or (
                  -- A rate limit that is in full use still collects a few tokens between two polls.
                  select room < least(burst, greatest(1, 2 * rate))
                  from ({{ key_usage(array[{{ key_id(own.id, 0, '') }}], true) }}) as usage
              ))
        ) as is_at_limit,
        is_fair or exists (select from pgbroker.job_limit where scope = {{ scope.queue }} and target_id = queue.id) as has_turns
    from pgbroker.queue
    where name = any ((select %(queues)s::text[])::text[]) and paused_at is null
      and not exists (select from pgbroker.breaker where state > {{ breaker.closed }} and queue_id = queue.id)
),
head as materialized (
    select found.*
    from served
    cross join lateral (
        select *, coalesce(
            sum(id::float8) filter (where due_at < (select pgbroker.clock() - interval '5 seconds') and expires_at > (select pgbroker.clock()))
                over (order by claim_order, id rows between unbounded preceding and 1 preceding),
            0
        ) as ahead
        from (
            select {{ due_job_columns }} from pgbroker.job
            where queue_id = served.id and state = {{ job.pending }}
            order by claim_order, id limit (select %(head)s::bigint)
        ) as pending
        union all
        select *, 0
        from (
            select {{ due_job_columns }} from pgbroker.job
            where queue_id = served.id and state = {{ job.scheduled }}
              and available_at <= (select pgbroker.clock() + interval '5 minutes')
            order by available_at limit (select %(head)s::bigint)
        ) as scheduled
        where was_postponed or due_at <= (select pgbroker.clock())
    ) as found
    union all
    select *, 0
    from (
        select {{ due_job_columns }} from pgbroker.job where state = {{ job.running }} order by id limit (select %(bound)s::bigint)
    ) as running
    where due_at < (select pgbroker.clock())
),
seen as materialized (
    select * from head
    union all
    select {{ due_job_columns }}, null
    from pgbroker.job
    where id = any (array(select unnest(%(watched)s::bigint[]) except select id from head))
      and case state
          when {{ job.pending }} then true
          when {{ job.scheduled }} then available_at <= pgbroker.clock() or {{ is_postponed }}
          when {{ job.running }} then started_at is null
              or snooze_cause in {{ postponing_causes }} and leased_at > pgbroker.clock() - interval '30 seconds'
      end
),
grouped as materialized (
    select
        coalesce(
            min(id) filter (where id in (select unnest(%(watched)s::bigint[]))),
            min(id) filter (where not was_postponed and ahead = 0 and due_at < (select pgbroker.clock() - interval '5 seconds')),
            min(id)
        ) as id,
        count(*) as jobs
    from seen
    where expires_at > (select pgbroker.clock())
      and queue_id = any (array(select id from served))
      and job_type_id <> all (array(
          select id from pgbroker.job_type where quarantined_at is not null
          union all
          select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }}
      ))
    group by queue_id, job_type_id, was_postponed
),
chosen as materialized (
    select id, due_at, was_postponed, ahead, jobs
    from (select * from seen where (id in (select id from grouped)) is true) as found
    full join grouped using (id)
)
select
    job.id, state, queue_id, (select name from served where served.id = queue_id), job_type_id,
    (select name from pgbroker.job_type where job_type.id = job_type_id), {{ payload_version }}, attempt, suspicion,
    fair_tenant_id, claim_order, due_at, jobs, ahead::text, (select is_at_limit from served where served.id = queue_id),
    (select has_turns from served where served.id = queue_id),
    was_postponed, case when was_postponed and last.outcome = {{ outcome.snoozed }} then snooze_cause end,
    date_part('epoch', last.finished_at)
from chosen
cross join lateral (select * from pgbroker.job where job.id = chosen.id offset 0) as job
left join lateral (
    select outcome, finished_at from pgbroker.execution
    where job_id = job.id and finished_at >= job.created_at and (job.attempt > 0 or job.snooze_cause is not null or job.interruptions > 0)
    order by lease_token desc limit 1
) as last on true;


-- name: summarize_claims
-- purpose: count the jobs that each worker holds, and find how far its recent claims have got in each queue
-- params:  bound bigint (running rows scanned), since timestamptz
-- returns: worker_id, queue_id, job type name, fair_tenant_id, jobs, the highest claim_order among those claimed since
--          then, the highest suspicion
-- index:   job_running
select
    worker_id, queue_id, (select name from pgbroker.job_type where job_type.id = job_type_id), fair_tenant_id, count(*),
    max(claim_order) filter (where leased_at > %(since)s::timestamptz), max(suspicion)
from (
    select worker_id, queue_id, job_type_id, fair_tenant_id, claim_order, leased_at, suspicion
    from pgbroker.job where state = {{ job.running }} order by id limit (select %(bound)s::bigint)
) as running
group by worker_id, queue_id, job_type_id, fair_tenant_id;


-- name: find_moving_queues
-- purpose: find the queues in which an attempt has ended since the minute of a given time, within the last hour
-- params:  since timestamptz
-- returns: queue_id
-- index:   stat_minute_pkey
select queue_id
from pgbroker.stat_minute
where minute >= (select greatest(date_trunc('minute', %(since)s::timestamptz), pgbroker.clock() - interval '1 hour'))
  and outcome <> {{ outcome.snoozed }}
group by queue_id;


-- name: find_unstarted_jobs
-- purpose: find which of some jobs are still pending or postponed, or have recently ended without an attempt and with no
--          job of their type and queue running since
-- params:  ids bigint[], seconds float8 (how recently)
-- returns: id
-- index:   job_pkey, stat_minute_pkey
with ran as materialized (
    select queue_id, job_type_id, max(minute) as minute
    from pgbroker.stat_minute
    where minute >= (select pgbroker.clock() - %(seconds)s::float8 * interval '1 second') and outcome <> {{ outcome.snoozed }}
    group by queue_id, job_type_id
)
select wanted.id
from unnest(%(ids)s::bigint[]) as wanted (id)
where coalesce(
    (select state = {{ job.pending }} or {{ is_postponed }} from pgbroker.job where job.id = wanted.id),
    (
        select attempt = 0 and state in ({{ job.cancelled }}, {{ job.expired }}) and not exists (
            select from ran
            where (ran.queue_id, ran.job_type_id) = (archived_job.queue_id, archived_job.job_type_id)
              and minute > finished_at - interval '1 minute'
        )
        from pgbroker.archived_job
        where archived_job.id = wanted.id and finished_at >= (select pgbroker.clock() - %(seconds)s::float8 * interval '1 second')
        limit 1
    )
);


-- name: describe_followers
-- purpose: read what waits for a job
-- params:  id bigint, bound bigint (rows counted)
-- returns: the later jobs of its sequence, the jobs that depend on it, its run group, the name of its schedule; no row if
--          it has finished
-- index:   job_pkey, job_sequence, job_dependency_parent, job_payload_pkey
select
    (select count(*) from (
        select {{ sequence_members(job.sequence_id, job.id) }} and member.id <> job.id
        order by member.sequence_id, member.id limit %(bound)s::bigint
    ) as later),
    (select count(*) from (
        select satisfied from pgbroker.job_dependency where depends_on_job_id = job.id order by job_id limit %(bound)s::bigint
    ) as dependent where not satisfied),
    run_group_id,
    (select headers -> 'pgbroker.schedule' ->> 'name' from pgbroker.job_payload where job_id = job.id)
from pgbroker.job
where id = %(id)s::bigint;


-- name: read_stall_watches
-- purpose: read what the last check for stalls has stored
-- params:  kind text
-- returns: the database's time, the time of that check and its details as JSON (both null if there was none)
-- index:   alert_pkey
select pgbroker.clock(), occurred_at, details::text
from (select) as always
left join pgbroker.alert on kind = %(kind)s::text and subject = '';


-- name: find_live_state
-- purpose: read the state of a job that was reported as stalled
-- params:  id bigint
-- returns: state; no row if it has finished
-- index:   job_pkey
select state from pgbroker.job where id = %(id)s::bigint;
