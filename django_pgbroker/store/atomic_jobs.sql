-- The SQL for atomic_jobs.py: the transaction of an atomic job, which runs the handler and completes the job together.


-- name: complete_job
-- purpose: complete a job inside the transaction of its handler, as the last statement before the commit
-- params:  id bigint, token bigint, run_microseconds bigint, result text (JSON, or null), reason text (or null),
--          marker text (of the transaction that the handler started in), idle_milliseconds bigint
-- returns: one row; raises SQLSTATE PB001 if the claim has ended, PB002 if a cancellation was requested, or 22012 in
--          another transaction
-- moves:   running -> completed
-- locks:   the job's row, waited for
-- index:   job_pkey
-- A wrong marker divides by zero, because only an error stops a COMMIT that is sent with this statement.
-- The timeout frees the job's row if the process freezes before a separate COMMIT.
-- The token identifies the job, so policies need not check each row. Deferred triggers see only pgbroker.tenant again.
select set_config('pgbroker.tenants', '*', true), pgbroker.complete_job(
    %(id)s::bigint, %(token)s::bigint, %(run_microseconds)s::bigint, %(result)s::text::jsonb, %(reason)s::text
), set_config('pgbroker.tenants', '', true), set_config('pgbroker.atomic_job', '', false),
    set_config('idle_in_transaction_session_timeout', (%(idle_milliseconds)s::bigint)::text, true)
where 1 / (current_setting('pgbroker.atomic_job', true) is not distinct from %(marker)s::text)::int = 1;


-- name: count_completed_jobs
-- purpose: add the executions of atomic jobs to the statistics; this is separate so that their commits don't contend
--          for a row
-- params:  ids bigint[], and by the same position: tokens bigint[]
-- locks:   this worker's statistics rows
-- index:   execution_pkey, archived_job_pkey
with ended as materialized (
    select done.*, (extract(epoch from done.leased_at - archived.available_at) * 1000000)::bigint as waited
    from unnest(%(ids)s::bigint[], %(tokens)s::bigint[]) as claim (id, token)
    cross join lateral (
        select worker_id, queue_id, job_type_id, outcome, leased_at, coalesce(run_microseconds, 0) as ran
        from pgbroker.execution
        where job_id = claim.id
          and lease_token = claim.token
          and finished_at > pgbroker.clock() - interval '1 day'
          and finished_at <= pgbroker.clock()
        offset 0
    ) as done
    cross join lateral (
        select available_at
        from pgbroker.archived_job
        where id = claim.id
          and state = {{ job.completed }}
          and finished_at > pgbroker.clock() - interval '1 day'
          and finished_at <= pgbroker.clock()
        offset 0
    ) as archived
),
told as (
    delete from pgbroker.parent_ending
    where id = any (array(select id from pgbroker.parent_ending where job_id = any (%(ids)s::bigint[]) for update skip locked))
)
{{ count_executions(ended) }};
