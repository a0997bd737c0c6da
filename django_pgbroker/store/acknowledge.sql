-- The SQL for acknowledge.py: record the results of attempts. Each write is guarded by the claim's fencing token.


-- fragment: has_history
-- Whether a finished job gets its archive and execution rows. See omit_history.
id not in (select unnest({{ passed('pgbroker.without_history', bigint[]) }}))


-- fragment: can_acknowledge
-- A job that lock_outcomes has skipped stays busy even if it is free by now, because the statements in between may have
-- skipped it too. The setting has tokens, not IDs: in a test's transaction, it is still set at the job's next claim.
{{ is_claim_held }}
and lease_token not in (select unnest({{ passed('pgbroker.skipped_tokens', bigint[]) }}))


-- fragment: sent
-- The parameter $1 of acknowledge_jobs. If it is null, it was uploaded after $2 arrays of the same length.
(coalesce($1::text[], (select texts[$2 * cardinality(%(ids)s::bigint[]) + 1:] from uploaded)))


-- name: acknowledge_jobs
-- purpose: record the results of claimed jobs, guarded by their tokens: write the history and statistics, and archive
--          or requeue each job
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[], outcomes smallint[],
--          next_states smallint[], delays float8[] (seconds), run_microseconds bigint[], results text[] (JSON),
--          errors text[] (JSON: class, message, traceback, fingerprint), reasons text[], causes smallint[];
--          pieces bigint (of upload_results, if results, reasons and errors are null),
--          lapsed boolean (only expired leases), spared bigint[] (lost jobs that keep their attempt and their place in the queue)
-- returns: only the jobs that need attention: id and 'busy' (still claimed, but locked), 'stale' (the claim has ended),
--          or 'cancelled' (on request)
-- moves:   running -> pending | scheduled | parked | completed | cancelled | dead
-- locks:   job rows by id, skipping locked rows; then only this worker's statistics rows
-- index:   job_pkey
-- A job whose cancellation was requested is cancelled, whatever its next state would have been.
-- Waiting for an encryption key or a deploy doesn't count against the job's snoozes.
-- Reclaiming an overdue job counts as a lapse, so that the next worker can refuse to repeat an at-most-once job.
-- A job whose next state is parked is quarantined on the fingerprint of its error.
-- Run group deltas and dependency updates are only appended here, and processed later.
-- Progress moves to the archive, where a completed job is at its total. A dead letter keeps its steps, so that a
-- redrive can resume.
with uploaded (texts) as materialized (
    select nullif(array_to_string(
        array(select current_setting('pgbroker.results_' || number) from generate_series(1, %(pieces)s::bigint) as number), ''
    ), '')::text[]
),
locked as materialized (
    select
        ctid as row_version, {{ kept_job_columns }}, worker_id, lease_token, leased_at,
        {{ has_history }} as has_history,
        (started_at is not null or not %(lapsed)s::boolean) and id <> all (%(spared)s::bigint[]) as is_charged,
        case when cancel_requested_at is not null then
            concat_ws(': ', concat('cancelled', ' by ' || cancel_requested_by), cancel_reason)
        end as cancel_reason,
        attempt, deaths, interruptions, is_tracked,
        width_bucket(id, %(ids)s::bigint[]) as position,
        (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] as outcome,
        case when cancel_requested_at is not null then {{ job.cancelled }}::smallint
            else (%(next_states)s::smallint[])[width_bucket(id, %(ids)s::bigint[])]
        end as next_state,
        (%(run_microseconds)s::bigint[])[width_bucket(id, %(ids)s::bigint[])] as run_microseconds,
        {{ sent(%(errors)s, 2) }}[width_bucket(id, %(ids)s::bigint[])]::jsonb as error
    from pgbroker.job
    where {{ can_acknowledge }}
      and (not %(lapsed)s::boolean or lease_expires_at < pgbroker.clock())
    order by id
    for update skip locked
),
-- Most batches have none of these, so the parts that handle them read no rows.
unusual as materialized (
    select * from locked where next_state <> {{ job.completed }} or run_group_id is not null or is_tracked or error is not null
),
history as (
    insert into pgbroker.execution (
        job_id, lease_token, tenant_id, queue_id, job_type_id, worker_id, leased_at, finished_at, run_microseconds,
        fingerprint, attempt, outcome, reason, error_class, error_message, traceback
    )
    select
        id, lease_token, tenant_id, queue_id, job_type_id, worker_id, leased_at, pgbroker.clock(), run_microseconds,
        (error ->> 'fingerprint')::bigint, attempt, outcome, {{ sent(%(reasons)s, 1) }}[position],
        error ->> 'class', error ->> 'message', error ->> 'traceback'
    from locked
    where has_history and outcome > {{ outcome.released }}
),
sighted as (
    insert into pgbroker.error_delta (
        fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at, job_id, lease_token
    )
    select
        (error ->> 'fingerprint')::bigint, tenant_id, queue_id, job_type_id, count(*),
        count(*) filter (where next_state = {{ job.dead }}), pgbroker.clock(), max(id),
        (array_agg(lease_token order by id desc))[1]
    from unusual
    where error is not null
    group by 1, 2, 3, 4
),
grouped as (
    insert into pgbroker.run_group_delta (run_group_id, completed, failed, cancelled, culprit_id)
    select
        run_group_id, count(*) filter (where next_state = {{ job.completed }}),
        count(*) filter (where next_state = {{ job.dead }}),
        count(*) filter (where next_state = {{ job.cancelled }}), min(id) filter (where next_state > {{ job.completed }})
    from unusual
    where run_group_id is not null and next_state >= {{ job.completed }}
    group by run_group_id
),
tallied as (
    insert into pgbroker.stat_delta (queue_id, job_type_id, state, jobs)
    select queue_id, job_type_id, greatest(next_state, {{ job.scheduled }}), count(*)
    from unusual
    where next_state > {{ job.completed }}
       or next_state <= {{ job.scheduled }} and outcome in ({{ outcome.failed }}, {{ outcome.timed_out }}, {{ outcome.lost }})
    group by 1, 2, 3
),
told as (
    insert into pgbroker.parent_ending (job_id)
    -- A worker releases the dependents of its own successes.
    select id from locked where %(lapsed)s::boolean and next_state = {{ job.completed }}
    union all
    select id from unusual where next_state > {{ job.completed }}
),
finished as (
    delete from pgbroker.job
    where ctid = any (array(select row_version from locked where next_state >= {{ job.completed }}))
    returning id
),
-- A row that changed between the snapshot and the lock, as by a lease renewal, is not visible under its new ctid.
finished_by_id as (
    delete from pgbroker.job
    where id = any (array(
        select id from locked
        where (select count(*) from finished) < cardinality(%(ids)s::bigint[])
          and next_state >= {{ job.completed }} and id not in (select finished.id from finished)
    ))
),
payload as (
    delete from pgbroker.job_payload
    where job_id = any (array(select id from locked where next_state >= {{ job.completed }}))
    returning job_id, {{ kept_payload_columns }}
),
progress as (
    delete from pgbroker.job_progress
    where job_id = any (array(select id from unusual where is_tracked and next_state >= {{ job.completed }}))
    returning job_id, done, total, stage
),
steps as (
    delete from pgbroker.job_step
    where job_id = any (array(select id from unusual where is_tracked and next_state in ({{ job.completed }}, {{ job.cancelled }})))
),
archive as (
    {{ archive_rows }}
    from (
        select
            {{ kept_job_columns }}, {{ kept_payload_columns }}, next_state as state,
            coalesce(cancel_reason, {{ sent(%(reasons)s, 1) }}[position]) as reason,
            attempt - (outcome = {{ outcome.released }})::int as attempt,
            deaths + (outcome = {{ outcome.lost }} and is_charged)::int as deaths,
            least(interruptions + (outcome = {{ outcome.interrupted }})::int, 32767) as interruptions,
            {{ archived_progress(next_state) }} as progress,
            {{ sent(%(results)s, 0) }}[position]::jsonb as result,
            (error ->> 'fingerprint')::bigint as fingerprint,
            error ->> 'class' as error_class,
            error ->> 'message' as error_message,
            null::bigint as culprit_id
        from locked
        left join (payload full join progress using (job_id)) on job_id = locked.id
        where has_history and next_state >= {{ job.completed }}
    ) as ended
),
returned as (
    update pgbroker.job as job
    set state = (%(next_states)s::smallint[])[width_bucket(id, %(ids)s::bigint[])],
        attempt = attempt - (
            (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])]
            = any (
                case when %(lapsed)s::boolean and (started_at is null or id = any (%(spared)s::bigint[])) then
                    array[{{ outcome.released }}, {{ outcome.snoozed }}, {{ outcome.lost }}, {{ outcome.interrupted }}]::smallint[]
                else array[{{ outcome.released }}, {{ outcome.snoozed }}, {{ outcome.interrupted }}]::smallint[]
                end
            )
        )::int,
        lapses = lapses + (
            (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = {{ outcome.lost }}
            or (%(causes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = {{ outcome_cause.overdue }}
        )::int,
        deaths = deaths
            + (
                (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = {{ outcome.lost }}
                and (started_at is not null or not %(lapsed)s::boolean)
                and id <> all (%(spared)s::bigint[])
            )::int,
        suspicion = case
            when %(lapsed)s::boolean then suspicion + (started_at is not null)::int
            when (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] in ({{ outcome.released }}, {{ outcome.interrupted }}) then suspicion
            else 0
        end,
        interruptions = least(interruptions + ((%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = {{ outcome.interrupted }})::int, 32767),
        snoozes = snoozes + (
            (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = {{ outcome.snoozed }}
            and (%(causes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])]
                not in ({{ outcome_cause.missing_key }}, {{ outcome_cause.argument_mismatch }})
        )::int,
        snooze_cause = case
            when (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = {{ outcome.snoozed }} then
                (%(causes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])]
            else snooze_cause
        end,
        parked_reason = case when (%(next_states)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = {{ job.parked }} then {{ parked.quarantine }} end,
        parked_on = case when (%(next_states)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = {{ job.parked }} then
            -({{ sent(%(errors)s, 2) }}[width_bucket(id, %(ids)s::bigint[])]::jsonb ->> 'fingerprint')::bigint
        end,
        available_at = case
            when (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] in ({{ outcome.released }}, {{ outcome.interrupted }}) then available_at
            when id = any (%(spared)s::bigint[]) then available_at
            else pgbroker.clock() + (%(delays)s::float8[])[width_bucket(id, %(ids)s::bigint[])] * interval '1 second'
        end,
        claim_order = case
            when (%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] in ({{ outcome.released }}, {{ outcome.interrupted }}) then claim_order
            when id = any (%(spared)s::bigint[]) then claim_order
            else {{ job_order(
                pgbroker.clock() + (%(delays)s::float8[])[width_bucket(id, %(ids)s::bigint[])] * interval '1 second',
                priority,
                job.queue_id
            ) }}
        end,
        lease_token = null,
        leased_at = null,
        lease_expires_at = null,
        started_at = null,
        worker_id = null
    where id = any (array(select id from unusual where next_state < {{ job.completed }}))
),
measured as not materialized (
    select
        worker_id, queue_id, job_type_id, outcome, coalesce(run_microseconds, 0) as ran,
        (date_part('epoch', leased_at - available_at) * 1000000)::bigint as waited
    from locked
    where outcome > {{ outcome.released }}
      and (%(causes)s::smallint[])[position] is distinct from {{ outcome_cause.handed_over }}
),
counted as (
    {{ count_executions(measured) }}
)
select
    verdict.id,
    case
        when exists (
            select from pgbroker.job
            where job.id = verdict.id and job.lease_token = verdict.token and job.state = {{ job.running }}
        ) then 'busy'
        else 'stale'
    end
from unnest(%(ids)s::bigint[], %(tokens)s::bigint[]) as verdict (id, token)
where (select count(*) from locked) < cardinality(%(ids)s::bigint[])
  and not exists (select from locked where locked.id = verdict.id)
union all
select id, 'cancelled'
from unusual
where cancel_reason is not null;


-- name: acknowledge_successes
-- purpose: a cheaper acknowledge_jobs for many successes; it writes the same rows
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[], run_microseconds bigint[],
--          results text[] (JSON), reasons text[]
-- returns: id and 'busy' for each job that is left to acknowledge_jobs: locked, just changed, stale or being cancelled
-- moves:   running -> completed
-- locks:   job rows by id, skipping locked rows; then only this worker's statistics rows
-- index:   job_running
with deleted as (
    delete from pgbroker.job
    where ctid = any (array(
        select ctid
        from pgbroker.job
        where {{ can_acknowledge }}
          and cancel_requested_at is null
        order by id
        for update skip locked
    ))
    returning
        {{ kept_job_columns }}, worker_id, lease_token, leased_at, attempt, deaths, interruptions, is_tracked,
        {{ has_history }} as has_history,
        width_bucket(id, %(ids)s::bigint[]) as position
),
-- Inserting out of order would leave the pages of the history indexes half empty.
finished as materialized (
    select * from deleted order by id
),
unusual as materialized (
    select id, run_group_id, is_tracked from finished where run_group_id is not null or is_tracked
),
history as (
    insert into pgbroker.execution (
        job_id, lease_token, tenant_id, queue_id, job_type_id, worker_id, leased_at, finished_at, run_microseconds,
        attempt, outcome, reason
    )
    select
        id, lease_token, tenant_id, queue_id, job_type_id, worker_id, leased_at, pgbroker.clock(),
        (%(run_microseconds)s::bigint[])[position], attempt, {{ outcome.completed }}, (%(reasons)s::text[])[position]
    from finished
    where has_history
),
grouped as (
    insert into pgbroker.run_group_delta (run_group_id, completed, failed, cancelled)
    select run_group_id, count(*), 0, 0 from unusual where run_group_id is not null group by run_group_id
),
payload as (
    delete from pgbroker.job_payload
    where job_id = any (array(select id from finished))
    returning job_id, {{ kept_payload_columns }}
),
progress as (
    delete from pgbroker.job_progress where job_id = any (array(select id from unusual where is_tracked))
),
steps as (
    delete from pgbroker.job_step where job_id = any (array(select id from unusual where is_tracked))
),
archive as (
    {{ archive_rows }}
    from (
        select
            {{ kept_job_columns }}, {{ kept_payload_columns }}, attempt, deaths, interruptions,
            {{ job.completed }} as state, (%(results)s::text[])[position]::jsonb as result,
            (%(reasons)s::text[])[position] as reason,
            case when is_tracked then (
                select {{ archived_progress({{ job.completed }}) }}
                from pgbroker.job_progress as progress
                where progress.job_id = finished.id
            ) end as progress,
            null::bigint as fingerprint, null as error_class, null as error_message, null::bigint as culprit_id
        -- A full join is never planned as a nested loop. A plain condition on has_history would make it a left join.
        from finished full join payload on job_id = id
        where coalesce(has_history, false)
    ) as ended
),
measured as not materialized (
    select
        worker_id, queue_id, job_type_id, {{ outcome.completed }} as outcome,
        (%(run_microseconds)s::bigint[])[position] as ran,
        (date_part('epoch', leased_at - available_at) * 1000000)::bigint as waited
    from finished
),
counted as (
    {{ count_executions(measured) }}
)
select id, 'busy'
from unnest(%(ids)s::bigint[]) as id
where (select count(*) from finished) < cardinality(%(ids)s::bigint[])
  and id not in (select finished.id from finished);


-- name: lock_outcomes
-- purpose: lock jobs for the statements that prepare their acknowledgement. Pass those that it skips to the
--          acknowledgement, and the completed jobs of types with keep="failures" or "none" to omit_history.
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[], succeeded boolean[];
--          job_type_ids bigint[] (those types), hold_lock bigint
-- locks:   job rows by id, skipping locked rows; the advisory lock of legal holds, without waiting
-- index:   job_pkey
-- No job is passed to omit_history while a legal hold is being placed, because its tenant isn't visible yet.
with locked as materialized (
    select
        id, created_at,
        (%(succeeded)s::boolean[])[width_bucket(id, %(ids)s::bigint[])] and job_type_id = any (%(job_type_ids)s::bigint[])
            and run_group_id is null and cancel_requested_at is null as is_plain
    from pgbroker.job
    where {{ is_claim_held }}
    order by id
    for update skip locked
),
skipped as (
    select token from unnest(%(ids)s::bigint[], %(tokens)s::bigint[]) as claim (id, token)
    where (select count(*) from locked) < cardinality(%(ids)s::bigint[]) and id not in (select locked.id from locked)
)
select set_config('pgbroker.skipped_tokens', array(select token from skipped)::text, true)
    || set_config('pgbroker.successes', coalesce(array_agg(id), '{}')::text, true)
    || set_config('pgbroker.successes_since', array[min(created_at)]::text, true) is null
from locked
where case when is_plain then (select pg_try_advisory_xact_lock_shared(%(hold_lock)s::bigint)) end;


-- name: empty_forwarding_jobs
-- purpose: delete the arguments and headers of completed forwarding jobs, if their real jobs have keep="failures" or "none"
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[]; job_types text[] (the real types)
-- locks:   the payloads of the jobs that lock_outcomes holds
-- index:   job_running, job_payload_pkey
-- The rows stay, because handles find the real jobs through them.
update pgbroker.job_payload
set arguments = '{}',
    headers = jsonb_build_object('pgbroker.forward', jsonb_build_object(
        'id', headers -> 'pgbroker.forward' -> 'id', 'job_type', headers -> 'pgbroker.forward' -> 'job_type', 'is_emptied', true
    ))
where job_id = any (array(select id from pgbroker.job where {{ can_acknowledge }}))
  and headers -> 'pgbroker.forward' ->> 'job_type' = any (%(job_types)s::text[]);


-- name: omit_history
-- purpose: pass the jobs from lock_outcomes that need no history to acknowledge_jobs, and delete their tags
--          and logs
-- locks:   the tags and logs of locked jobs
-- index:   job_dependency_parent, job_dependency_child, job_name_job, job_tag_job, execution_pkey, job_payload_pkey,
--          job_dependency_wanted, job_log_pkey, job_pkey
-- This is a separate statement so that it sees every dependency that was committed before the jobs were locked.
-- A schedule gives each of its jobs a key, which keeps the job only if a deferred dependency waits for it.
with given as materialized (
    select {{ passed('pgbroker.successes', bigint[]) }} as ids
),
omitted as materialized (
    select unnest(ids) as id from given
    except (
        select id from pgbroker.job
        where {{ has_legal_holds }} and id = any ((select ids from given)::bigint[]) and {{ is_held(tenant_id) }}
        union all
        select depends_on_job_id from pgbroker.job_dependency
        where depends_on_job_id = any ((select ids from given)::bigint[]) and depends_on_job_id is not null
        union all
        select job_id from pgbroker.job_dependency where job_id = any ((select ids from given)::bigint[])
        union all
        select job_id from pgbroker.job_name
        where job_id = any ((select ids from given)::bigint[])
          and (
              (select headers ? 'pgbroker.schedule' from pgbroker.job_payload where job_payload.job_id = job_name.job_id) is not true
              or name = any (array(
                  select wanted ->> 'key' from pgbroker.job_dependency where wanted is not null and not satisfied and failed_at is null
              ))
          )
        union all
        select job_id from pgbroker.execution
        where job_id = any ((select ids from given)::bigint[])
          and finished_at between ({{ passed('pgbroker.successes_since', timestamptz[]) }})[1] and pgbroker.clock()
        union all
        select unnest(probe_ids) from pgbroker.breaker where state > {{ breaker.closed }}
    )
),
untagged as (
    delete from pgbroker.job_tag where job_id = any (array(select id from omitted))
),
unlogged as (
    delete from pgbroker.job_log where job_id = any (array(select id from omitted))
)
select set_config('pgbroker.without_history', array(select id from omitted)::text, true) is null;
