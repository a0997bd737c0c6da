-- The SQL for problems.py: find the problems that alerts, pgbroker_status and the doctor report.


-- fragment: is_not_alert
-- Whether a row with the column correlation_id is not the job that an email backend enqueued to send an alert.
correlation_id is distinct from 'pgbroker.error-report.last'


-- fragment: worker_absences
-- The CTE "absence": each worker's queues, and for how many seconds it has been gone (0 if it is live).
absence as materialized (
    select queues, least(draining_at, drain_requested_at, stop_requested_at) as draining_at, case
        when stopped_at is null
            and heartbeat_at > (select pgbroker.clock()) - heartbeat_seconds * %(lost_after)s::float8 * interval '1 second'
            then 0
        when stop_reason = 'lost' then date_part('epoch', (select pgbroker.clock()) - heartbeat_at)
        else date_part('epoch', (select pgbroker.clock()) - coalesce(stopped_at, heartbeat_at))
    end as seconds
    from pgbroker.worker
)


-- fragment: dead_letters_of
-- The dead letters of the fingerprint $1, as the rest of a FROM clause. Order them by fingerprint first, so that only
-- archived_job_dead_fingerprint can serve them. See find_group_window.
pgbroker.archived_job
where state >= {{ job.dead }}
  and fingerprint is not null
  and (fingerprint, id) >= ($1, 0)
  and (fingerprint, id) <= ($1, 9223372036854775807)


-- name: measure_worker_absence
-- purpose: find for how long no worker has been live
-- params:  lost_after float8 (heartbeats)
-- returns: seconds (0 if a worker is live, null if none is known), now
with {{ worker_absences }}
select min(seconds), pgbroker.clock() from absence;


-- name: find_unserved_queues
-- purpose: list the unpaused queues that have due jobs and no worker that takes them
-- params:  served text[] (the queues that have one), lost_after float8 (heartbeats), bound bigint (jobs counted per queue and state)
-- returns: id, name, jobs, the names of their types, the longest wait in seconds, and the part of it without a worker
-- index:   job_claim, job_due, job_payload_pkey
-- It reads the jobs, because without a worker nothing may be sampling the queues or making due jobs pending.
-- A live worker is absent since it began to drain. One that has only paused the queue isn't absent, so no alert is raised.
with {{ worker_absences }},
unserved as materialized (
    select id, name, (
        select min(coalesce(nullif(seconds, 0), date_part('epoch', pgbroker.clock() - draining_at), 0))
        from absence
        where queues ? queue.name
    ) as absent_seconds
    from pgbroker.queue
    where paused_at is null and name <> all (%(served)s::text[])
)
select
    unserved.id, unserved.name, due.jobs,
    array(select name from pgbroker.job_type where id = any (due.job_type_ids) order by name),
    due.wait_seconds, least(due.wait_seconds, unserved.absent_seconds)
from unserved
cross join lateral (
    select
        count(*) as jobs, array_agg(distinct job_type_id) as job_type_ids,
        date_part('epoch', pgbroker.clock() - min(available_at)) as wait_seconds
    from (
        (select id, job_type_id, available_at from pgbroker.job
            where queue_id = unserved.id and state = {{ job.pending }}
            order by claim_order limit (select %(bound)s::bigint))
        union all
        (select id, job_type_id, available_at from pgbroker.job
            where queue_id = unserved.id and state = {{ job.scheduled }} and available_at <= (select pgbroker.clock())
            order by available_at limit (select %(bound)s::bigint))
    ) as head
    where (select {{ is_not_alert }} from pgbroker.job_payload where job_id = head.id) is not false
) as due
where due.jobs > 0
order by unserved.name;


-- name: count_new_dead_letters
-- purpose: count the recent dead letters by error and job type, except those of muted errors
-- params:  seconds float8 (the maximum age), bound bigint (dead letters scanned, highest ID first)
-- returns: fingerprint (or null), job type name, error class, jobs, the highest ID, the latest time; most jobs first
-- index:   archived_job_dead_pkey, error_group_pkey
select fingerprint, (select name from pgbroker.job_type where id = job_type_id), error_class, jobs, last_id, last_at
from (
    select
        fingerprint, job_type_id, min(error_class) as error_class, count(*) as jobs, max(id) as last_id,
        max(finished_at) as last_at
    from (
        select id, fingerprint, job_type_id, error_class, finished_at, correlation_id
        from pgbroker.archived_job
        where state = {{ job.dead }}
        order by id desc
        limit %(bound)s::bigint
    ) as newest
    where finished_at > (select pgbroker.clock() - %(seconds)s::float8 * interval '1 second') and {{ is_not_alert }}
    group by fingerprint, job_type_id
) as counted
where (select muted_at from pgbroker.error_group where fingerprint = counted.fingerprint) is null
order by jobs desc, last_id;


-- name: find_failing_groups
-- purpose: list the unmuted error groups with dead letters that were seen since the last check and may raise an alert
-- params:  kind text, seconds float8 (the maximum age of a dead letter), repeat_seconds float8, batch bigint (groups),
--          bound bigint (dead letters scanned per group)
-- returns: fingerprint, last_seen_at, the stored details and raised_at, the start of the unreported period, the number
--          of dead letters in it, whether the error had been resolved
-- index:   error_group_dead, alert_pkey, archived_job_dead_fingerprint
-- The dead letters are read because the group's counter doesn't change if a redriven job fails again. An error was
-- resolved if none of the reported dead letters is left. Its return doesn't wait for repeat_seconds, unless the last
-- alert was about a return too, so an automatic redrive can't cause a flood.
with seen as materialized (
    select
        failing.fingerprint, failing.last_seen_at, stored.details, stored.raised_at, stored.occurred_at,
        stored.raised_at > pgbroker.clock() - %(repeat_seconds)s::float8 * interval '1 second' as is_recent
    from pgbroker.error_group as failing
    cross join lateral (select failing.fingerprint::text as subject offset 0) as wanted
    left join lateral (
        select details, occurred_at, raised_at
        from pgbroker.alert
        where kind = %(kind)s::text and alert.subject = wanted.subject
        offset 0
    ) as stored on true
    where failing.dead_count > 0
      and failing.last_seen_at > (select pgbroker.clock() - %(seconds)s::float8 * interval '1 second')
      and failing.muted_at is null
      and failing.last_seen_at > coalesce(stored.occurred_at, '-infinity')
),
judged as materialized (
    select
        seen.*, coalesce(occurred_at, pgbroker.clock() - %(seconds)s::float8 * interval '1 second') as since,
        raised_at is not null and (
            select true from {{ dead_letters_of(seen.fingerprint) }} and finished_at <= seen.occurred_at and {{ is_not_alert }}
            order by fingerprint, id limit 1
        ) is null as is_return
    from seen
    where (is_recent and details @> '{"is_return": true}') is not true
)
select
    fingerprint, last_seen_at, details, raised_at, since,
    (
        select count(*)
        from (
            select finished_at, correlation_id from {{ dead_letters_of(judged.fingerprint) }} and finished_at <= judged.last_seen_at
            order by fingerprint desc, id desc limit %(bound)s::bigint
        ) as newest
        where finished_at > judged.since and {{ is_not_alert }}
    ),
    is_return
from judged
where is_return or is_recent is not true
limit %(batch)s::bigint;


-- name: find_persistent_errors
-- purpose: list the unmuted errors that an unfinished job has kept failing with for some time
-- params:  seconds float8 (the least time between its first and last failure), ids bigint[] (jobs to include), errors
--          bigint (groups), recent_seconds float8 (their maximum age), queues bigint, bound bigint (jobs scanned per queue
--          and state), per_type bigint and inspected bigint (jobs whose executions are read)
-- returns: fingerprint, the job that has failed for longest, its first failure, the jobs found with this error
-- index:   error_group_seen, error_group_member_key, job_pkey, job_claim, job_due, execution_pkey
-- The group's own times can't tell a bug from an error that a retry always heals, so this looks at the jobs. No index
-- finds them by error. A retry passes the head of its queue before it runs, and is then its group's latest job.
-- A redrive resets the attempts, and earlier executions don't count. An error counts if it is among the last three.
with recent as materialized (
    select fingerprint, last_job_id
    from (select * from pgbroker.error_group order by last_seen_at desc limit %(errors)s::bigint) as newest
    where muted_at is null and last_seen_at >= first_seen_at + %(seconds)s::float8 * interval '1 second'
      and last_seen_at > (select pgbroker.clock() - %(recent_seconds)s::float8 * interval '1 second')
),
affected as materialized (
    select queue_id
    from recent
    cross join lateral (
        select queue_id, last_seen_at from pgbroker.error_group_member
        where fingerprint = recent.fingerprint limit %(queues)s::bigint
    ) as member
    group by queue_id
    order by max(last_seen_at) desc
    limit %(queues)s::bigint
),
candidate as materialized (
    select id, attempt
    from (
        select id, attempt, is_named, row_number() over (partition by job_type_id order by attempt desc, id) as place
        from (
            select id, attempt - (state = {{ job.running }})::int as attempt, job_type_id, created_at, true as is_named
            from pgbroker.job where id = any (array(select unnest(%(ids)s::bigint[]) union all select last_job_id from recent))
            union all
            select head.*, false from affected cross join lateral (
                (select id, attempt, job_type_id, created_at from pgbroker.job
                    where queue_id = affected.queue_id and state = {{ job.pending }}
                    order by claim_order limit (select %(bound)s::bigint))
                union all
                (select id, attempt, job_type_id, created_at from pgbroker.job
                    where queue_id = affected.queue_id and state = {{ job.scheduled }}
                    order by available_at limit (select %(bound)s::bigint))
            ) as head
        ) as seen
        where attempt > 1 and created_at <= (select pgbroker.clock() - %(seconds)s::float8 * interval '1 second')
    ) as ranked
    where is_named or place <= %(per_type)s::bigint
    group by id, attempt
    order by bool_or(is_named) desc, min(place)
    limit %(inspected)s::bigint
)
select fingerprint, (array_agg(id order by is_long desc, since, id))[1], min(since) filter (where is_long), count(*)
from candidate
cross join lateral (
    select
        fingerprint, min(finished_at) as since,
        max(finished_at) >= min(finished_at) + %(seconds)s::float8 * interval '1 second' as is_long
    from (
        select fingerprint, finished_at, row_number() over (order by lease_token desc) as place
        from pgbroker.execution
        where job_id = candidate.id and fingerprint is not null
    ) as failure
    where place <= candidate.attempt
    group by fingerprint
    having min(place) <= 3
) as streak
where (select muted_at is null from pgbroker.error_group where fingerprint = streak.fingerprint)
  and (select {{ is_not_alert }} from pgbroker.job_payload where job_id = candidate.id) is not false
group by fingerprint
having bool_or(is_long);


-- name: find_unresolved_errors
-- purpose: find which alerted errors still have dead letters, or a job from before the alert that failed last
-- params:  by position: fingerprints bigint[], since timestamptz[] (older dead letters don't count), alerted_at
--          timestamptz[]
-- returns: fingerprint
-- index:   archived_job_dead_fingerprint, error_group_pkey, job_pkey
-- The second condition covers dead letters that were redriven, and are waiting to run or failing again.
select alerted.fingerprint
from unnest(%(fingerprints)s::bigint[], %(since)s::timestamptz[], %(alerted_at)s::timestamptz[])
    as alerted (fingerprint, since, alerted_at)
where coalesce(
    (
        select true from {{ dead_letters_of(alerted.fingerprint) }} and finished_at > alerted.since and {{ is_not_alert }}
        order by fingerprint desc, id desc limit 1
    ),
    (
        select created_at <= alerted.alerted_at from pgbroker.job
        where id = (select last_job_id from pgbroker.error_group where fingerprint = alerted.fingerprint)
    )
);


-- name: describe_retries
-- purpose: read an error group and one of its jobs for an alert
-- params:  fingerprint bigint, id bigint
-- returns: error_class, message, traceback, the names of the latest job types and queues, the job's attempt and
--          max_attempts (null if it has finished); no row if the group is muted or deleted
-- index:   error_group_pkey, error_group_member_key, job_pkey
with member as materialized (
    select job_type_id, queue_id
    from pgbroker.error_group_member
    where fingerprint = %(fingerprint)s::bigint
    order by last_seen_at desc
    limit 1000
)
select
    error_class, message, traceback,
    array(select name from pgbroker.job_type where id = any (array(select job_type_id from member)) order by name),
    array(select name from pgbroker.queue where id = any (array(select queue_id from member)) order by name),
    job.attempt, job.max_attempts
from pgbroker.error_group
left join pgbroker.job on job.id = %(id)s::bigint
where fingerprint = %(fingerprint)s::bigint and muted_at is null;


-- name: describe_error_group
-- purpose: read the counts of an error group for an alert
-- params:  fingerprint bigint, since timestamptz
-- returns: error_class, dead letters, the names of the most affected job types and queues, the ID of the first dead
--          letter after since (or null); no row if the group is muted or deleted
-- index:   error_group_pkey, error_group_member_key, archived_job_dead_fingerprint
with member as materialized (
    select job_type_id, queue_id
    from pgbroker.error_group_member
    where fingerprint = %(fingerprint)s::bigint and dead_count > 0
    order by dead_count desc
    limit 1000
)
select
    error_class, dead_count,
    array(select name from pgbroker.job_type where id = any (array(select job_type_id from member)) order by name),
    array(select name from pgbroker.queue where id = any (array(select queue_id from member)) order by name),
    (
        select id
        from {{ dead_letters_of(%(fingerprint)s::bigint) }} and finished_at > %(since)s::timestamptz and {{ is_not_alert }}
        order by fingerprint, id
        limit 1
    )
from pgbroker.error_group
where fingerprint = %(fingerprint)s::bigint and muted_at is null;


-- name: describe_dead_letter
-- purpose: read why a job became a dead letter
-- params:  id bigint
-- returns: finished_at, reason, error_class, error_message, the traceback of its last attempt
-- index:   archived_job_dead_pkey, execution_pkey
select finished_at, reason, error_class, error_message, (
    select traceback
    from pgbroker.execution
    where job_id = dead.id and execution.finished_at = dead.finished_at
    limit 1
)
from pgbroker.archived_job as dead
where id = %(id)s::bigint and state = {{ job.dead }};


-- name: find_interrupted_jobs
-- purpose: find the newest job of each type that worker shutdowns have interrupted many times
-- params:  least int (interruptions), bound bigint (pending jobs scanned per queue)
-- returns: job type name, id, interruptions, created_at
-- index:   job_running, job_claim, job_step_pkey, execution_pkey
-- An interrupted job keeps its place at the head of its queue. The workers' slots limit the number of running jobs.
-- A resumable job is making progress, so only the interruptions after its last step or cursor count.
select distinct on (1) (select name from pgbroker.job_type where id = job_type_id), id, interruptions, created_at
from (
    select id, job_type_id, interruptions, created_at from pgbroker.job where state = {{ job.running }}
    union all
    select head.* from pgbroker.queue cross join lateral (
        select id, job_type_id, interruptions, created_at from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }} order by claim_order, id limit %(bound)s::bigint
    ) as head
) as seen
where interruptions >= %(least)s::int and coalesce((
    select (
        select count(*) >= %(least)s::int from pgbroker.execution
        where job_id = seen.id and finished_at > step.finished_at and outcome = {{ outcome.interrupted }}
    )
    from pgbroker.job_step as step where step.job_id = seen.id order by step.finished_at desc limit 1
), true)
order by 1, id desc;


-- name: find_long_jobs
-- purpose: find the jobs with this timeout whose current attempt has run for some time
-- params:  timeout_seconds int, seconds float8
-- returns: id, job type name, queue name, started_at; by ID
-- index:   job_running
-- The workers' slots limit the number of running jobs. One whose lease has expired only waits to be reclaimed.
select
    id, (select name from pgbroker.job_type where job_type.id = job.job_type_id),
    (select name from pgbroker.queue where queue.id = job.queue_id), started_at
from pgbroker.job
where state = {{ job.running }} and timeout_seconds = %(timeout_seconds)s::int
  and started_at <= (select pgbroker.clock() - %(seconds)s::float8 * interval '1 second')
  and lease_expires_at > (select pgbroker.clock())
order by id;


-- name: find_opened_breakers
-- purpose: list the circuit breakers that failures have opened recently, even if they have closed again
-- params:  seconds float8
-- returns: id, name, when it opened, the reason
-- index:   breaker_change_breaker
-- A failed probe and an operator's action don't count.
select breaker.id, breaker.name, opened.occurred_at, opened.reason
from pgbroker.breaker
cross join lateral (
    select occurred_at, reason, actor
    from pgbroker.breaker_change
    where breaker_id = breaker.id and from_state = {{ breaker.closed }} and to_state = {{ breaker.open }}
    order by id desc
    limit 1
) as opened
where opened.actor is null
  and breaker.changed_at > pgbroker.clock() - %(seconds)s::float8 * interval '1 second'
  and (breaker.state > {{ breaker.closed }} or opened.occurred_at > pgbroker.clock() - %(seconds)s::float8 * interval '1 second');


-- name: find_open_breaker
-- purpose: find whether a circuit breaker still holds its jobs back
-- params:  id bigint
-- returns: id; no row if it is closed or deleted
-- index:   breaker_pkey
select id from pgbroker.breaker where id = %(id)s::bigint and state > {{ breaker.closed }};


-- name: find_missed_schedules
-- purpose: list the schedules that are overdue, or that recently recorded missed runs
-- params:  seconds float8 (how recently), tolerance float8 (the seconds by which a run can be late), batch bigint
-- returns: id, when the first missed run was due, the number of missed runs (null if the schedule is still overdue)
-- index:   schedule_due, schedule_failing, schedule_run_created
-- An outage gives the same time before and after the scheduler has recorded it, so it raises one alert.
with late as materialized (
    select pgbroker.clock() - %(tolerance)s::float8 * interval '1 second' as before
)
select distinct on (id) id, due_at, runs
from (
    select id, next_run_at as due_at, null::bigint as runs
    from pgbroker.schedule
    where is_enabled and removed_at is null and wake_at < (select before from late) and next_run_at < (select before from late)
    union all
    select id, next_run_at, null
    from pgbroker.schedule
    where failures > 0 and case when is_enabled then removed_at is null end and next_run_at < (select before from late)
    union all
    select schedule_id, (details #>> '{missed,first}')::timestamptz, (details #>> '{missed,count}')::bigint
    from pgbroker.schedule_run
    where created_at > (select pgbroker.clock() - %(seconds)s::float8 * interval '1 second')
      and details ? 'missed'
      and (
          state = {{ occurrence.missed }}
          or (details #>> '{missed,first}')::timestamptz < created_at - %(tolerance)s::float8 * interval '1 second'
      )
) as missed
order by id, due_at desc
limit %(batch)s::bigint;


-- name: describe_schedule
-- purpose: read a schedule for an alert
-- params:  id bigint
-- returns: name, the error if it is failing; no row if it was deleted
-- index:   schedule_pkey
select name, failure from pgbroker.schedule where id = %(id)s::bigint;


-- name: list_queue_waits
-- purpose: read the sampled wait of some queues, except those that are paused
-- params:  names text[], seconds float8 (the maximum age of a sample)
-- returns: id, name, how long the oldest pending job had waited when it was sampled (0 without a recent sample)
-- index:   queue_name_key
select id, name, coalesce(
    case when sampled_at > pgbroker.clock() - %(seconds)s::float8 * interval '1 second'
        then date_part('epoch', sampled_at - oldest_pending_at)
    end,
    0
)
from pgbroker.queue
where name = any (%(names)s::text[]) and paused_at is null;
