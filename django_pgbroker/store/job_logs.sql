-- The SQL for job_logs.py: save and prune the log records and stacks of attempts, and request a stack.


-- name: save_logs
-- purpose: add lines to the logs of attempts, and delete their oldest lines
-- params:  updates text (a JSON array of job_id, lease_token, attempt, is_stack, drop_from, drop_to and lines)
-- returns: lease_token and is_stack of each update that was saved
-- locks:   KEY SHARE on live or archived job rows, skipping locked rows, so that no line outlives an erased job
-- index:   job_pkey, archived_job_pkey, execution_pkey, job_log_pkey
-- The fence is the claim, or else the execution that its own worker recorded: an atomic job completes before its worker
-- can save the log. The commit doesn't wait for the disk, because the acknowledgement that follows does.
with found as materialized (
    select
        given.*,
        coalesce(
            live.tenant_id,
            (select tenant_id from pgbroker.archived_job where id = given.job_id for key share skip locked)
        ) as tenant_id
    from jsonb_to_recordset(%(updates)s::text::jsonb) as given (
        job_id bigint, lease_token bigint, attempt smallint, is_stack boolean, drop_from bigint, drop_to bigint, lines jsonb
    )
    left join lateral (
        select tenant_id, lease_token from pgbroker.job where id = given.job_id for key share skip locked
    ) as live on true
    where live.lease_token = given.lease_token or exists (
        select from pgbroker.execution
        where job_id = given.job_id and lease_token = given.lease_token and outcome <> {{ outcome.lost }}
        offset 0
    )
),
fenced as materialized (
    select * from found where tenant_id is not null and (select set_config('synchronous_commit', 'off', true)) = 'off'
),
added as (
    insert into pgbroker.job_log (job_id, lease_token, number, tenant_id, logged_at, attempt, is_stack, level, source, message)
    select job_id, lease_token, number, tenant_id, to_timestamp(at), attempt, is_stack, level, source, message
    from fenced
    cross join lateral jsonb_to_recordset(lines) as line (number bigint, at float8, level text, source text, message text)
    on conflict do nothing
),
dropped as (
    delete from pgbroker.job_log
    where ctid = any (array(
        select oldest.ctid
        from fenced
        cross join lateral (
            select ctid
            from pgbroker.job_log
            where job_id = fenced.job_id and is_stack = fenced.is_stack and lease_token = fenced.lease_token
              and number >= drop_from and number < drop_to
            offset 0
        ) as oldest
        where drop_from < drop_to
    ))
)
select lease_token, is_stack from fenced;


-- name: prune_logs
-- purpose: delete the oldest log records and stacks
-- params:  days int, batch bigint
-- returns: nothing; the row count is the number deleted
-- locks:   the deleted rows
-- index:   job_log_time
delete from pgbroker.job_log
where ctid = any (array(
    select ctid
    from pgbroker.job_log
    where logged_at < {{ days_ago(%(days)s) }} and not {{ is_held(tenant_id) }}
    order by logged_at
    limit %(batch)s::bigint
));


-- name: request_stack
-- purpose: ask a worker to save the stack of a handler at its next heartbeat
-- params:  worker_id bigint, token bigint
-- locks:   the worker's row
-- index:   worker_pkey
update pgbroker.worker
set stack_tokens = array_remove(stack_tokens, %(token)s::bigint) || %(token)s::bigint
where id = %(worker_id)s::bigint;
