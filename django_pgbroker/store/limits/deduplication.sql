-- The SQL for deduplication.py: lock, take and prune deduplication keys, and merge duplicates into the jobs that hold
-- them.


-- fragment: has_started
-- Whether the handler of the row "job" has ever been called, or is about to be.
(state = {{ job.running }} or attempt + snoozes + interruptions + lapses > 0 or is_tracked)


-- fragment: is_key_held
-- Whether the row named "job_key" is held: its period is not over, or it is not an idempotency key and its job can still run.
(
    job_key.job_id is not null and (
        job_key.held_until > pgbroker.clock()
        or job_key.request is null and exists (
            select from pgbroker.job
            where job.id = job_key.job_id and (job.state = {{ job.running }} or job.expires_at > pgbroker.clock())
            offset 0
        )
    )
)


-- fragment: merged_occurrence
-- The schedule header of a job that also serves a call of the application, so that its schedule must not cancel it.
-- $1: the job's headers
jsonb_build_object('pgbroker.schedule', ($1 -> 'pgbroker.schedule') || jsonb_build_object('is_merged', true))


-- name: insert_keyed_job
-- purpose: insert one job unless its key is held, through the function whose body is the fragment insert_one_keyed_job
-- params:  spec json (a pgbroker.job_spec, and former_keys as an array literal), arguments jsonb, headers jsonb (or null),
--          key text, period float8, request text (or null)
-- returns: the job's ID (null when the queue, job type or tenant does not exist, or a former key has a row), the request of
--          the existing job, and whether it is a duplicate
-- moves:   -> pending | scheduled
-- locks:   the key's row, unless a committed job holds the key; waits for a transaction that is taking the key
-- index:   job_key_pkey, job_pkey
select * from pgbroker.insert_keyed_job_v1(
    %(spec)s::json, %(arguments)s::jsonb, %(headers)s::jsonb, %(key)s::uuid, %(period)s::float8, %(request)s::uuid
);


-- name: lock_deduplication_keys
-- purpose: lock keys, and create the rows that are missing; a second statement reads them, with a snapshot from after the wait
-- params:  keys text[] (unique)
-- returns: nothing; the row count is the number of keys created
-- locks:   the keys' rows in ID order; waits for a transaction that has locked or created one
-- index:   job_key_pkey
insert into pgbroker.job_key (id, held_until)
select id, pgbroker.clock()
from unnest(%(keys)s::uuid[]) as id
order by id
on conflict (id) do update set job_id = null where false;


-- name: find_key_holders
-- purpose: find the jobs that hold keys
-- params:  keys text[]
-- returns: key, job_id, request, the seconds left of its period; no row for a key that is free
-- index:   job_key_pkey, job_pkey
select id, job_id, request, date_part('epoch', held_until - pgbroker.clock())
from pgbroker.job_key
where id = any (%(keys)s::uuid[]) and {{ is_key_held }};


-- name: has_job_keys
-- purpose: find out whether any of these keys has a row, held or not; this takes less planning than find_key_holders
-- params:  keys text[]
-- returns: one row if so
-- index:   job_key_pkey
select id from pgbroker.job_key where id = any (%(keys)s::uuid[]) limit 1;


-- name: take_job_keys
-- purpose: give keys to jobs
-- params:  by position: keys text[], job_ids bigint[], tenants text[], periods float8[], requests text[] (or null)
-- locks:   the keys' rows, which the caller has locked
-- index:   job_key_pkey, tenant_name_key
-- The rows exist. ON CONFLICT reaches each one through the index, where a join could scan the table.
insert into pgbroker.job_key (id, job_id, tenant_id, held_until, request)
select
    item.id, job_id, (select id from pgbroker.tenant where name = item.tenant),
    pgbroker.clock() + make_interval(secs => period), request
from unnest(
    %(keys)s::uuid[], %(job_ids)s::bigint[], %(tenants)s::text[], %(periods)s::float8[], %(requests)s::uuid[]
) as item (id, job_id, tenant, period, request)
on conflict (id) do update
set job_id = excluded.job_id, tenant_id = excluded.tenant_id, held_until = excluded.held_until, request = excluded.request;


-- name: insert_job_keys
-- purpose: create the keys of new jobs; fails if a key has a row
-- params:  by position: keys text[] (unique), job_ids bigint[], tenants text[], periods float8[], requests text[] (or null)
-- locks:   the new rows in ID order; waits for a transaction that has created or changed one
-- index:   job_key_pkey, tenant_name_key
insert into pgbroker.job_key (id, job_id, tenant_id, held_until, request)
select item.id, job_id, tenant.id, pgbroker.clock() + make_interval(secs => period), request
from unnest(
    %(keys)s::uuid[], %(job_ids)s::bigint[], %(tenants)s::text[], %(periods)s::float8[], %(requests)s::uuid[]
) as item (id, job_id, tenant_name, period, request)
left join pgbroker.tenant on tenant.name = tenant_name
order by item.id;


-- name: find_archived_arguments
-- purpose: read the arguments of finished jobs
-- params:  ids bigint[]
-- returns: id, arguments (JSON text), version
-- index:   archived_job_pkey
select id, arguments::text, version
from pgbroker.archived_job
where id = any (%(ids)s::bigint[]);


-- name: find_older_jobs
-- purpose: find the unfinished jobs of a type that have an older version of its arguments, newest first
-- params:  names text[] (the job type's name and aliases), version int
-- returns: id, tenant (name), the seconds since it was enqueued
-- index:   job_payload_pkey
-- This scans the job table. It only runs at a deploy, for a job type that has both an upcaster and a unique or debounce key.
select id, (select name from pgbroker.tenant where tenant.id = job.tenant_id), date_part('epoch', pgbroker.clock() - created_at)
from pgbroker.job
where job_type_id = any (array(select id from pgbroker.job_type where name = any (%(names)s::text[])))
  and {{ payload_version }} < %(version)s::int
order by id desc;


-- name: lock_free_job_keys
-- purpose: scan the next keys whose period is over, and lock those that are free
-- params:  after timestamptz, after_key text (the last key of the previous batch), batch bigint
-- returns: the locked keys, and held_until and the ID of the batch's last key (null: the batch was not full)
-- locks:   the free keys' rows, skipping locked rows
-- index:   job_key_expiry, job_key_pkey, job_pkey
with due as materialized (
    select id, held_until
    from pgbroker.job_key
    where (held_until, id) > (%(after)s::timestamptz, %(after_key)s::uuid) and held_until <= (select pgbroker.clock())
    order by held_until, id
    limit %(batch)s::bigint
),
locked as materialized (
    select id
    from pgbroker.job_key
    where id = any (array(select id from due)) and not {{ is_key_held }}
    for update skip locked
)
select array(select id from locked)::text, last.held_until, last.id::text
from (select count(*) as keys from due) as seen
left join (select * from due order by held_until desc, id desc limit 1) as last on keys = %(batch)s::bigint;


-- name: delete_free_job_keys
-- purpose: delete locked keys that are still free; the statement that locked them could not see a job committed meanwhile
-- params:  keys text[]
-- locks:   the keys' rows, which the caller has locked
-- index:   job_key_pkey, job_pkey
delete from pgbroker.job_key
where id = any (%(keys)s::uuid[]) and not {{ is_key_held }};


-- name: find_stored_calls
-- purpose: read the values that live or archived jobs were enqueued with
-- params:  ids bigint[]
-- returns: id, job_type (name), version, arguments and headers as text, run_group_id
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
select
    id, (select name from pgbroker.job_type where job_type.id = job_type_id), version, arguments::text, headers::text,
    run_group_id
from (
    {{ stored_jobs(%(ids)s::bigint[]) }}
) as stored
where arguments is not null;


-- name: find_abandoned_jobs
-- purpose: find the jobs that were cancelled or have expired, and so don't hold a key for the rest of its period
-- params:  ids bigint[]
-- returns: id
-- index:   job_pkey, archived_job_pkey
select id from pgbroker.job
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }} and expires_at <= pgbroker.clock()
union all
select id from pgbroker.archived_job
where id = any (%(ids)s::bigint[]) and state in ({{ job.cancelled }}, {{ job.expired }});


-- name: lock_waiting_holders
-- purpose: lock the waiting jobs that a duplicate may change, so that they neither start nor expire before the caller commits
-- params:  ids bigint[], replaced bigint[] (those of ids that may get new arguments)
-- returns: id
-- locks:   the jobs' rows in ID order, waiting for claims and other actions
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
  and state <> {{ job.running }}
  and (expires_at < 'infinity' or id = any (%(replaced)s::bigint[]) and not {{ has_started }})
order by id
for no key update;


-- name: describe_key_holders
-- purpose: read the status and the options of unfinished jobs that hold keys
-- params:  ids bigint[]
-- returns: id, then the fields of KeyHolder except its MergeOptions, then the fields of MergeOptions
-- index:   job_pkey, job_payload_pkey, job_sequence
-- Only the next 1,000 jobs of a sequence are searched. A job with that many after it counts as is_followed.
select
    id, (select name from pgbroker.job_type where job_type.id = job.job_type_id), version,
    date_part('epoch', pgbroker.clock() - created_at), state = {{ job.running }}, {{ has_started }},
    cancel_requested_at is not null,
    sequence_id is not null and (
        select count(*) = 1000 or bool_or(job_type_id <> job.job_type_id) is true
        from (
            select job_type_id
            from pgbroker.job as later
            where (later.sequence_id, later.id) > (job.sequence_id, job.id) and later.sequence_id <= job.sequence_id
            order by later.sequence_id, later.id
            limit 1000
        ) as followers
    ),
    state <> {{ job.running }} and (headers -> 'pgbroker.schedule' -> 'is_merged' = 'false') is true,
    (select name from pgbroker.queue where queue.id = job.queue_id), priority, max_attempts, timeout_seconds,
    headers ->> 'pgbroker.retry', created_by,
    date_part('epoch', available_at - pgbroker.clock()),
    coalesce(date_part('epoch', nullif(expires_at, 'infinity') - pgbroker.clock()), 'infinity'),
    coalesce(date_part('epoch', deadline_at - pgbroker.clock()), 'infinity')
from pgbroker.job
left join lateral (
    select version, headers, created_by from pgbroker.job_payload where job_id = job.id offset 0
) as payload on true
where id = any (%(ids)s::bigint[]);


-- name: extend_expiry
-- purpose: move the expiry and the deadline of waiting jobs, if the given ones are later
-- params:  ids bigint[] (sorted, unique), and by the same position: expiries float8[] and deadlines float8[] (seconds from
--          now, or null for never)
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
update pgbroker.job as job
set (expires_at, deadline_at) = (
    select
        greatest(job.expires_at, coalesce(pgbroker.clock() + make_interval(secs => (%(expiries)s::float8[])[position]), 'infinity')),
        nullif(greatest(
            coalesce(job.deadline_at, 'infinity'),
            coalesce(pgbroker.clock() + make_interval(secs => (%(deadlines)s::float8[])[position]), 'infinity')
        ), 'infinity')
    from width_bucket(job.id, %(ids)s::bigint[]) as position
)
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }};


-- name: mark_merged_occurrences
-- purpose: record that the waiting jobs of schedules stand in for a duplicate
-- params:  ids bigint[]
-- locks:   the jobs' rows in ID order, so that no acknowledge waits for a payload; then their payloads
-- index:   job_pkey, job_payload_pkey
update pgbroker.job_payload
set headers = headers || {{ merged_occurrence(headers) }}
where job_id = any (array(
    select id from pgbroker.job
    where id = any (%(ids)s::bigint[]) and state <> {{ job.running }}
    order by id
    for no key update
));


-- name: replace_jobs
-- purpose: give jobs that have not started the arguments and the options of a newer enqueue
-- params:  ids bigint[] (sorted, unique), and by the same position: specs text[] (JSON of a pgbroker.job_spec), arguments text[]
--          (JSON), headers text[] (JSON or null), waits float8[] and max_waits float8[] (null unless debounced)
-- moves:   pending | parked -> scheduled
-- locks:   the jobs' rows, which the caller has locked, and their payloads
-- index:   job_pkey, job_payload_pkey
-- A pending job becomes scheduled, and is promoted when it is due. So does a job that is parked on a key, which may have changed.
-- A job that is due and stays due keeps its place. max_wait limits the debounce wait, but not a longer delay.
with payload as (
    update pgbroker.job_payload as old
    set (arguments, headers, version, correlation_id) = (
        select
            (%(arguments)s::text[])[position]::jsonb,
            case when old.headers ? 'pgbroker.schedule' then
                coalesce(given.headers, '{}') || {{ merged_occurrence(old.headers) }}
            else given.headers end,
            spec.version, coalesce(spec.correlation_id, old.correlation_id)
        from width_bucket(old.job_id, %(ids)s::bigint[]) as position,
            json_populate_record(null::pgbroker.job_spec, (%(specs)s::text[])[position]::json) as spec,
            lateral (
                -- The first caller already has the ID of a Django task, which includes this key.
                select jsonb_set_lax(
                    (%(headers)s::text[])[position]::jsonb, '{pgbroker.task,key}', old.headers #> '{pgbroker.task,key}',
                    true, 'delete_key'
                ) as headers
            ) as given
    )
    where job_id = any (%(ids)s::bigint[])
)
update pgbroker.job as job
set state = case when state = {{ job.pending }} or parked_on > 0 then {{ job.scheduled }} else state end,
    parked_reason = case when parked_on < 0 then parked_reason end,
    parked_on = case when parked_on < 0 then parked_on end,
    -- The job may join another sequence, below its lower bound.
    transaction_id = default,
    (
        queue_id, job_type_id, priority, max_attempts, timeout_seconds, expires_at, deadline_at, available_at, claim_order,
        fair_tenant_id, sequence_id
    ) = (
        select
            new.queue_id, new.job_type_id, new.priority, new.max_attempts, new.timeout_seconds, new.expires_at, new.deadline_at,
            merged.start_at, {{ claim_order(merged.start_at, new.priority, new.ageing_seconds) }},
            case when new.is_fair then job.tenant_id end,
            {{ key_id(0, job.tenant_id, (%(headers)s::text[])[position]::jsonb ->> 'pgbroker.sequence') }}
        from width_bucket(job.id, %(ids)s::bigint[]) as position
        cross join lateral (
            {{ resolve_specs(json_populate_record(null::pgbroker.job_spec, (%(specs)s::text[])[position]::json)) }}
        ) as new
        cross join lateral (
            select case
                when new.available_at <= pgbroker.clock() then least(job.available_at, new.available_at)
                when new.available_at <= pgbroker.clock() + make_interval(secs => (%(waits)s::float8[])[position]) then
                    least(new.available_at, job.created_at + make_interval(secs => (%(max_waits)s::float8[])[position]))
                else new.available_at
            end as start_at
        ) as merged
    )
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }};


-- name: release_job_key
-- purpose: remove a key from a job, if the job still has it
-- params:  key text, job_id bigint
-- locks:   the key's row
-- index:   job_key_pkey
delete from pgbroker.job_key
where id = %(key)s::uuid and job_id = %(job_id)s::bigint;
