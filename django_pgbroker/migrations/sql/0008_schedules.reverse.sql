-- Undo 0008_schedules.sql. All schedules go: the former tables cannot hold them, and nothing read them.

drop table pgbroker.schedule_run;
drop table pgbroker.schedule;

create table pgbroker.schedule (
    id               bigint generated always as identity primary key,
    tenant_id        bigint not null,
    queue_id         bigint not null,
    job_type_id      bigint not null,
    name             text not null,
    cron_expression  text,
    interval_seconds bigint,
    once_at          timestamptz,
    time_zone        text not null,
    is_enabled       boolean not null default true,
    is_declared      boolean not null default false,
    priority         smallint not null default 0,
    arguments        jsonb not null default '{}',
    template         jsonb,
    misfire_policy   smallint not null default 0,
    gap_policy       smallint not null default 0,
    fold_policy      smallint not null default 0,
    catch_up_limit   integer,
    catch_up_seconds bigint,
    next_run_at      timestamptz,
    last_run_at      timestamptz,
    disabled_reason  text,
    created_at       timestamptz not null default pgbroker.clock(),
    updated_at       timestamptz not null default pgbroker.clock(),
    constraint schedule_name_key unique (tenant_id, name),
    constraint schedule_kind_check check (num_nonnulls(cron_expression, interval_seconds, once_at) = 1)
);
create index schedule_due on pgbroker.schedule (next_run_at, id) where is_enabled;

create table pgbroker.schedule_run (
    id            bigint generated always as identity primary key,
    schedule_id   bigint not null,
    scheduled_for timestamptz not null,
    state         smallint not null default 0,
    job_id        bigint,
    run_group_id  bigint,
    created_at    timestamptz not null default pgbroker.clock(),
    details       jsonb,
    constraint schedule_run_occurrence_key unique (schedule_id, scheduled_for)
);
