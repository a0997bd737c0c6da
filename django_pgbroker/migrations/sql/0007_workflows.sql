-- Dependencies with a policy each, run groups with counters that nobody waits for, names, signals.

------------------------------------------------------------------------------------------------- names

-- Names of jobs: within their run group, or, where there is none, a key within their tenant. Never given twice.
create table pgbroker.job_name (
    id           bigint generated always as identity primary key,
    tenant_id    bigint not null,
    run_group_id bigint,
    name         text not null,
    job_id       bigint not null,
    created_at   timestamptz not null default pgbroker.clock(),
    constraint job_name_check check (length(name) between 1 and 200)
);
create unique index job_name_member on pgbroker.job_name (run_group_id, name) where run_group_id is not null;
create unique index job_name_key on pgbroker.job_name (tenant_id, name) where run_group_id is null;
create index job_name_job on pgbroker.job_name (job_id);

------------------------------------------------------------------------------------------------- dependencies

-- An edge waits for a job, a group, a signal, or what a deferred reference will name; unsatisfied it blocks its job.
alter table pgbroker.job_dependency
    add column tenant_id   bigint,
    add column signal      text,
    add column wanted      jsonb,
    add column is_deferred boolean not null default false,
    -- of a callback, which waits for one ending of its group: 1 completed, 2 failed, 3 ended
    add column callback    smallint,
    add column deadline_at timestamptz,
    -- when what it waits for ends otherwise: 0 cancel, 1 release, 2 hold
    add column on_failure  smallint not null default 0,
    -- when that happened, and what was wrong; a released edge is satisfied, a held one may be open again
    add column failed_at   timestamptz,
    add column reason      text,
    drop constraint job_dependency_target_check,
    drop constraint job_dependency_order_check,
    add constraint job_dependency_target_check
        check (num_nonnulls(depends_on_job_id, depends_on_group_id, signal, wanted) = 1),
    -- edges point to lower ids, but what was deferred was enqueued later
    add constraint job_dependency_order_check
        check (depends_on_job_id < job_id or is_deferred and depends_on_job_id <> job_id),
    add constraint job_dependency_policy_check check (on_failure in (0, 1, 2));
create index job_dependency_signal on pgbroker.job_dependency (tenant_id, signal)
    where signal is not null and not satisfied and failed_at is null;
create index job_dependency_wanted on pgbroker.job_dependency (id)
    where wanted is not null and not satisfied and failed_at is null;
create index job_dependency_deadline on pgbroker.job_dependency (deadline_at, id)
    where deadline_at is not null and not satisfied and failed_at is null;
create index job_dependency_held on pgbroker.job_dependency (job_id, id)
    where on_failure = 2 and not satisfied and failed_at is not null;

-- What ended and has dependants still to be told. Written by whatever ends a job or a group, read by a duty.
create table pgbroker.parent_ending (
    id           bigint generated always as identity primary key,
    job_id       bigint,
    run_group_id bigint,
    -- dependants up to this id have been told: many are told batch by batch
    told_to      bigint not null default 0,
    constraint parent_ending_check check (num_nonnulls(job_id, run_group_id) = 1)
) with (autovacuum_vacuum_threshold = 500, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 1);
create index parent_ending_job on pgbroker.parent_ending (job_id) where job_id is not null;
create index parent_ending_group on pgbroker.parent_ending (run_group_id) where run_group_id is not null;

-- Sent once, and kept for who comes to wait for it later.
create table pgbroker.signal (
    id        bigint generated always as identity primary key,
    tenant_id bigint not null,
    name      text not null,
    payload   jsonb,
    sent_at   timestamptz not null default pgbroker.clock(),
    sent_by   text,
    constraint signal_name_key unique (tenant_id, name),
    constraint signal_name_check check (length(name) between 1 and 200)
);

------------------------------------------------------------------------------------------------- run groups

alter table pgbroker.run_group
    add column parent_id        bigint,
    -- whether its members are the steps of a chain, of which the last one answers
    add column is_chain         boolean not null default false,
    -- of the policies at_least (a number) and share (0 to 1)
    add column threshold        double precision,
    add column fails_when_empty boolean not null default false,
    -- unsealed at seal_by: 0 cancel, 1 seal
    add column at_deadline      smallint not null default 0,
    add column cancelled_count  bigint not null default 0,
    add column expired_count    bigint not null default 0,
    -- no member is left to end
    add column ended_at         timestamptz,
    add column culprit_id       bigint,
    add column reason           text,
    add constraint run_group_state_check check (state in (0, 1, 2)),
    add constraint run_group_policy_check check (completion_policy in (0, 1, 2, 3, 4, 5)),
    set (fillfactor = 50, autovacuum_vacuum_threshold = 200, autovacuum_vacuum_cost_delay = 1);
create index run_group_parent on pgbroker.run_group (parent_id, id) where parent_id is not null;
create index run_group_unsealed on pgbroker.run_group (seal_by, id) where sealed_at is null;

-- What is to be added to the counters of a group: appended by everybody, folded by who holds the group's row.
create table pgbroker.run_group_delta (
    id           bigint generated always as identity primary key,
    run_group_id bigint not null,
    members      bigint not null default 0,
    completed    bigint not null default 0,
    failed       bigint not null default 0,
    cancelled    bigint not null default 0,
    expired      bigint not null default 0,
    culprit_id   bigint
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 1);
create index run_group_delta_group on pgbroker.run_group_delta (run_group_id, id);

-- the members of a group, live and archived
create index job_group on pgbroker.job (run_group_id, id) where run_group_id is not null;
create index archived_job_dead_group on pgbroker.archived_job_dead (run_group_id, id) where run_group_id is not null;
create index archived_job_group on pgbroker.archived_job (run_group_id, id) where run_group_id is not null;

-- the job whose failure had this one cancelled
alter table pgbroker.archived_job
    add column culprit_id bigint;

------------------------------------------------------------------------------------------------- transactional jobs

-- As before; its dependants and its group are told by the worker's next turn, or else by a duty.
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

revoke all on pgbroker.job_name, pgbroker.parent_ending, pgbroker.signal, pgbroker.run_group_delta from public;
