-- What failures come to: snoozes are counted, errors grouped, job types and errors quarantined, breakers shared by all workers.

alter table pgbroker.job
    add column snoozes smallint not null default 0;

alter table pgbroker.job_type
    add column quarantined_at timestamptz,
    add column quarantined_by text,
    add column quarantine_reason text,
    -- sweeps of the reclaimer, and child processes, in which handlers of this type died with their process
    add column death_count integer not null default 0,
    add column deaths_since timestamptz;
-- asked by every claim, and empty as a rule
create index job_type_quarantined on pgbroker.job_type (id) where quarantined_at is not null;

------------------------------------------------------------------------------------------------- breakers

-- States: 0 closed, 1 open, 2 half-open. Its rules are those that the code declared last.
create table pgbroker.breaker (
    id                bigint generated always as identity primary key,
    name              text not null,
    queue_id          bigint,
    job_type_ids      bigint[] not null default '{}',
    failure_count     integer not null,
    failure_share     double precision not null,
    window_seconds    double precision not null,
    open_seconds      double precision not null,
    probe_count       smallint not null,
    state             smallint not null default 0,
    changed_at        timestamptz not null default pgbroker.clock(),
    changed_by        text,
    change_reason     text,
    -- when an open one lets probes through; null where an operator opened it, and closes it
    probes_at         timestamptz,
    probe_ids         bigint[] not null default '{}',
    -- a sliding window of two halves: what is counted now, and what was counted in the window before
    window_began_at   timestamptz not null default pgbroker.clock(),
    window_failures   bigint not null default 0,
    window_successes  bigint not null default 0,
    before_failures   bigint not null default 0,
    before_successes  bigint not null default 0,
    created_at        timestamptz not null default pgbroker.clock(),
    -- when code that has it was last heard of
    declared_at       timestamptz not null default pgbroker.clock(),
    constraint breaker_name_key unique (name),
    constraint breaker_name_check check (length(name) between 1 and 220),
    constraint breaker_state_check check (state in (0, 1, 2))
) with (fillfactor = 50, autovacuum_vacuum_threshold = 200, autovacuum_vacuum_cost_delay = 1);
-- asked by every claim, and empty as a rule
create index breaker_tripped on pgbroker.breaker (id) where state > 0;

create table pgbroker.breaker_change (
    id          bigint generated always as identity primary key,
    breaker_id  bigint not null,
    occurred_at timestamptz not null default pgbroker.clock(),
    from_state  smallint not null,
    to_state    smallint not null,
    actor       text,
    reason      text
);
create index breaker_change_breaker on pgbroker.breaker_change (breaker_id, id);

------------------------------------------------------------------------------------------------- error groups

-- One row a kind of error, by the fingerprint of domain/failures/fingerprint.py. Kept by a duty that folds error_delta.
create table pgbroker.error_group (
    fingerprint       bigint primary key,
    error_class       text not null,
    message           text,
    traceback         text,
    -- of the sample traceback
    sampled_at        timestamptz,
    first_seen_at     timestamptz not null,
    last_seen_at      timestamptz not null,
    last_job_id       bigint not null,
    seen_count        bigint not null default 0,
    dead_count        bigint not null default 0,
    muted_at          timestamptz,
    muted_by          text,
    mute_reason       text,
    quarantined_at    timestamptz,
    quarantined_by    text,
    quarantine_reason text,
    note              text,
    noted_at          timestamptz,
    noted_by          text,
    constraint error_group_fingerprint_check check (fingerprint > 0)
) with (fillfactor = 70, autovacuum_vacuum_threshold = 200, autovacuum_vacuum_cost_delay = 1);
create index error_group_seen on pgbroker.error_group (last_seen_at, fingerprint);
create index error_group_dead on pgbroker.error_group (last_seen_at, fingerprint) where dead_count > 0;
create index error_group_minded on pgbroker.error_group (fingerprint)
    where muted_at is not null or quarantined_at is not null;

-- Whose jobs a group has, and of which types.
create table pgbroker.error_group_member (
    id            bigint generated always as identity primary key,
    fingerprint   bigint not null,
    tenant_id     bigint not null,
    queue_id      bigint not null,
    job_type_id   bigint not null,
    last_seen_at  timestamptz not null,
    seen_count    bigint not null default 0,
    dead_count    bigint not null default 0,
    constraint error_group_member_key unique (fingerprint, tenant_id, queue_id, job_type_id)
) with (fillfactor = 70, autovacuum_vacuum_threshold = 200, autovacuum_vacuum_cost_delay = 1);

-- What acknowledges and verbs append, so that they never meet on a group's row. job_id and lease_token name the execution.
create table pgbroker.error_delta (
    id          bigint generated always as identity primary key,
    fingerprint bigint not null,
    tenant_id   bigint not null,
    queue_id    bigint not null,
    job_type_id bigint not null,
    seen        bigint not null,
    died        bigint not null,
    occurred_at timestamptz not null,
    job_id      bigint not null,
    lease_token bigint
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.1, autovacuum_vacuum_cost_delay = 1);

-- the dead letters of one group, in the order in which verbs take them
create index archived_job_dead_fingerprint on pgbroker.archived_job_dead (fingerprint, id) where fingerprint is not null;

revoke all on pgbroker.breaker, pgbroker.breaker_change, pgbroker.error_group, pgbroker.error_group_member,
    pgbroker.error_delta from public;
