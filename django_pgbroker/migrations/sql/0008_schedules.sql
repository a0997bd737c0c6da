-- Schedules: definitions with their state, and a row for each occurrence. Nothing could write to the former tables.

do $$
begin
    if exists (select from pgbroker.schedule) or exists (select from pgbroker.schedule_run) then
        raise exception 'pgbroker.schedule and pgbroker.schedule_run have rows that no release has written'
            using hint = 'Look at them, keep a copy, delete them, and run migrate again.';
    end if;
end
$$;
drop table pgbroker.schedule_run;
drop table pgbroker.schedule;

create table pgbroker.schedule (
    id              bigint generated always as identity primary key,
    tenant_id       bigint not null,
    name            text not null,
    -- all that a person says of it: what runs, when, and by which policies
    definition      jsonb not null,
    -- of the definition, for those who look at the table
    job_type        text generated always as (definition ->> 'job') stored,
    cron_expression text generated always as (definition ->> 'cron') stored,
    time_zone       text generated always as (definition ->> 'tz') stored,
    is_enabled      boolean not null default true,
    -- of one that is not enabled
    disabled_at     timestamptz,
    disabled_by     text,
    disabled_reason text,
    -- the code base that declares it; null for one that people have made
    owner           text,
    -- since when that code base does not declare it any more
    removed_at      timestamptz,
    -- what is after this instant is still to be made
    counts_from     timestamptz not null,
    -- the first occurrence after that, as the zone's rules were when it was worked out; null when there is none any more
    next_run_at     timestamptz,
    -- when to look at it: the next occurrence, later while it fails; null is never
    wake_at         timestamptz,
    -- the last occurrence that was made, and how late that was
    last_run_at     timestamptz,
    last_lateness   interval,
    -- attempts to make its occurrences that failed since the last that went well, and what was wrong
    failures        integer not null default 0,
    failed_at       timestamptz,
    failure         text,
    made_count      bigint not null default 0,
    missed_count    bigint not null default 0,
    skipped_count   bigint not null default 0,
    conflict_count  bigint not null default 0,
    failed_count    bigint not null default 0,
    created_by      text,
    created_at      timestamptz not null default pgbroker.clock(),
    updated_at      timestamptz not null default pgbroker.clock(),
    constraint schedule_name_key unique (tenant_id, name),
    constraint schedule_name_check check (length(name) between 1 and 200)
) with (fillfactor = 70);
create index schedule_due on pgbroker.schedule (wake_at, id) where is_enabled and removed_at is null;

-- State: 0 made, 1 missed (stands for all of details ->> 'count'), 2 skipped, because the one before had not ended.
-- Cause: 0 due, 1 missed and made late, 2 by hand, 3 backfill.
create table pgbroker.schedule_run (
    id            bigint generated always as identity primary key,
    schedule_id   bigint not null,
    scheduled_for timestamptz not null,
    state         smallint not null default 0,
    cause         smallint not null default 0,
    job_id        bigint,
    run_group_id  bigint,
    created_at    timestamptz not null default pgbroker.clock(),
    details       jsonb,
    -- whether it had not ended when the one after it was made, and so has to be waited for
    is_live       boolean not null default false,
    constraint schedule_run_occurrence_key unique (schedule_id, scheduled_for),
    constraint schedule_run_target_check check (num_nonnulls(job_id, run_group_id) <= 1)
);
-- The latest that were made, past any number that were skipped while one of them ran.
create index schedule_run_made on pgbroker.schedule_run (schedule_id, scheduled_for) where state = 0 and cause <> 3;
create index schedule_run_live on pgbroker.schedule_run (schedule_id) where is_live;
create index schedule_run_created on pgbroker.schedule_run (created_at);

revoke all on pgbroker.schedule, pgbroker.schedule_run from public;
