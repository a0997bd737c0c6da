-- complete_job archives timeout_seconds. Its signature and privileges stay, so running workers are not affected.

create or replace function pgbroker.complete_job(
    job bigint, token bigint, run_microseconds bigint, result jsonb, reason text
) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    claim pgbroker.job;
    reached jsonb;
begin
    select * into claim
    from pgbroker.job
    where id = complete_job.job and lease_token = complete_job.token and state = 1
    for update;

    if not found then
        raise exception 'the claim of job % is over', complete_job.job using errcode = 'PB001';
    end if;
    if claim.cancel_requested_at is not null then
        raise exception 'job % is to be cancelled', complete_job.job using errcode = 'PB002';
    end if;

    -- the mark comes with the worker's next turn, which is too late for steps of this very attempt
    if claim.is_tracked or exists (select from pgbroker.job_step where job_id = claim.id) then
        delete from pgbroker.job_step where job_id = claim.id;
        delete from pgbroker.job_progress
        where job_id = claim.id
        returning jsonb_build_object('done', coalesce(total, done), 'total', total, 'stage', stage) into reached;
    end if;

    if claim.run_group_id is not null then
        insert into pgbroker.run_group_delta (run_group_id, completed) values (claim.run_group_id, 1);
    end if;

    with history as (
        insert into pgbroker.execution (
            job_id, lease_token, tenant_id, queue_id, job_type_id, worker_id, leased_at, finished_at, run_microseconds,
            attempt, outcome, reason
        )
        values (
            claim.id, claim.lease_token, claim.tenant_id, claim.queue_id, claim.job_type_id, claim.worker_id,
            claim.leased_at, pgbroker.clock(), complete_job.run_microseconds, claim.attempt, 1, complete_job.reason
        )
    ),
    finished as (
        delete from pgbroker.job where id = claim.id
    ),
    payload as (
        delete from pgbroker.job_payload
        where job_id = claim.id
        returning version, arguments, headers, correlation_id, created_by
    ),
    told as (
        insert into pgbroker.parent_ending (job_id) values (claim.id)
    )
    insert into pgbroker.archived_job (
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, finished_at, state, priority,
        attempt, max_attempts, deaths, interruptions, version, arguments, headers, result, correlation_id, created_by,
        reason, progress, timeout_seconds, fingerprint, error_class, error_message, culprit_id
    )
    select
        claim.id, claim.tenant_id, claim.queue_id, claim.job_type_id, claim.run_group_id, claim.created_at,
        claim.available_at, pgbroker.clock(), 10, claim.priority, claim.attempt, claim.max_attempts, claim.deaths,
        claim.interruptions, coalesce(payload.version, 1), coalesce(payload.arguments, '{}'), payload.headers,
        complete_job.result, payload.correlation_id, payload.created_by, complete_job.reason, reached,
        claim.timeout_seconds, null, null, null, null
    from (values (1)) as one
    left join payload on true;
end
$$;
