-- Undo 0007_workflows.sql. Edges to signals and deferred ones go: the former table cannot hold them.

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
    )
    insert into pgbroker.archived_job (
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, finished_at, state, priority,
        attempt, max_attempts, deaths, interruptions, version, arguments, headers, result, correlation_id, created_by,
        reason, progress
    )
    select
        claim.id, claim.tenant_id, claim.queue_id, claim.job_type_id, claim.run_group_id, claim.created_at,
        claim.available_at, pgbroker.clock(), 10, claim.priority, claim.attempt, claim.max_attempts, claim.deaths,
        claim.interruptions, coalesce(payload.version, 1), coalesce(payload.arguments, '{}'), payload.headers,
        complete_job.result, payload.correlation_id, payload.created_by, complete_job.reason, reached
    from (values (1)) as one
    left join payload on true;
end
$$;

alter table pgbroker.archived_job
    drop column culprit_id;
drop index pgbroker.archived_job_group;
drop index if exists pgbroker.archived_job_dead_group;
drop index pgbroker.job_group;

drop table pgbroker.run_group_delta;
drop index pgbroker.run_group_unsealed;
drop index pgbroker.run_group_parent;
alter table pgbroker.run_group
    drop constraint run_group_policy_check,
    drop constraint run_group_state_check,
    drop column reason,
    drop column culprit_id,
    drop column ended_at,
    drop column expired_count,
    drop column cancelled_count,
    drop column at_deadline,
    drop column fails_when_empty,
    drop column threshold,
    drop column is_chain,
    drop column parent_id,
    reset (fillfactor, autovacuum_vacuum_threshold, autovacuum_vacuum_cost_delay);

drop table pgbroker.signal;
drop table pgbroker.parent_ending;

delete from pgbroker.job_dependency where signal is not null or wanted is not null or depends_on_job_id > job_id;
drop index pgbroker.job_dependency_held;
drop index pgbroker.job_dependency_deadline;
drop index pgbroker.job_dependency_wanted;
drop index pgbroker.job_dependency_signal;
alter table pgbroker.job_dependency
    drop constraint job_dependency_policy_check,
    drop constraint job_dependency_order_check,
    drop constraint job_dependency_target_check,
    drop column reason,
    drop column failed_at,
    drop column on_failure,
    drop column deadline_at,
    drop column callback,
    drop column is_deferred,
    drop column wanted,
    drop column signal,
    drop column tenant_id,
    add constraint job_dependency_target_check check (num_nonnulls(depends_on_job_id, depends_on_group_id) = 1),
    add constraint job_dependency_order_check check (depends_on_job_id < job_id);

drop table pgbroker.job_name;
