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
        where {{ is_claim_held }}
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
  and id not in (select finished.id from finished)
