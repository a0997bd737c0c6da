-- Shared fragments for inserting new and redriven jobs, and the bulk statement insert_jobs.


-- fragment: initial_state
-- The columns of a new or redriven job that follow from its other values.
case
    when unmet > 0 then {{ job.blocked }}
    when available_at > pgbroker.clock() then {{ job.scheduled }}
    else {{ job.pending }}
end as state,
coalesce(least(latest_start, deadline_at), 'infinity') as expires_at


-- fragment: insert_jobs
-- Insert jobs. Follow it with a FROM clause that supplies these columns by name, and use insert_payloads too.
-- $1: "user" to generate the IDs, "system" to keep the given ones. Unlike nextval(), this needs no right on the sequence.
insert into pgbroker.job (
    {{ kept_job_columns }},
    state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked, fair_tenant_id, sequence_id
)
overriding $1 value
select
    {{ kept_job_columns }},
    state, {{ claim_order(available_at, priority, {{ ageing(priority, headers, ageing_seconds) }}) }},
    expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked,
    case when is_fair then tenant_id end,
    {{ key_id(0, tenant_id, headers ->> 'pgbroker.sequence') }}


-- fragment: insert_one_job
-- The statements in the function pgbroker.insert_job_v1, which PostgreSQL plans once per connection.
-- If their expansion changes, add a migration that replaces the function. If processes of the previous release could not
-- use the new body, create the next version instead and keep this one.
{{ insert_jobs(user) }}
from (
    {{ resolve_specs((select spec.*)) }}
) as new_job
returning id into new_job_id;
if found then
    {{ insert_payloads(new_job_id) }}
    from (select spec.*) as new_job;
end if


-- fragment: insert_one_keyed_job
-- The statements in the function pgbroker.insert_keyed_job_v1. If their expansion changes, add a migration.
-- The first read takes no lock, so duplicates of a committed job never wait for each other. The upsert locks an existing row
-- without writing it, and the second read sees what the previous lock holder committed. Each former key is read
-- alone, because a lookup of an array would be planned for every call.
is_duplicate := true;
select job_id, request into holder_id, holder_request from pgbroker.job_key where id = key_id and {{ is_key_held }};
if found then
    return;
end if;
insert into pgbroker.job_key (id, held_until)
values (key_id, pgbroker.clock() + make_interval(secs => period))
on conflict (id) do update set job_id = null where false;
if not found then
    select job_id, request into holder_id, holder_request from pgbroker.job_key where id = key_id and {{ is_key_held }};
    if found then
        return;
    end if;
end if;
is_duplicate := false;
foreach former_id in array coalesce((options ->> 'former_keys')::uuid[], '{}') loop
    if exists (select from pgbroker.job_key where id = former_id) then
        return;
    end if;
end loop;
holder_id := pgbroker.insert_job_v1(options, arguments, headers);
update pgbroker.job_key
set job_id = holder_id, request = new_request, held_until = pgbroker.clock() + make_interval(secs => period),
    tenant_id = (select tenant_id from pgbroker.job where job.id = holder_id)
where id = key_id


-- fragment: insert_payloads
-- Insert the payloads of new jobs. Follow it with a FROM clause that supplies these columns by name. $1: the job's ID
insert into pgbroker.job_payload (job_id, {{ kept_payload_columns }})
select $1, {{ kept_payload_columns }}


-- fragment: insert_workflow_jobs
-- The statement that inserts the jobs in the function pgbroker.insert_workflow_v1. If its expansion changes, add a migration.
-- It has no join and no sort, which would cost a small workflow more than looking up the names of each job.
with new_job as materialized (
    select
        index, nullif(all_headers -> index - 1, 'null') as headers,
        case when group_refs[index] < 0 then group_ids[-group_refs[index]] else nullif(group_refs[index], 0) end as run_group_id,
        created_at - offsets[index] * interval '1 microsecond' as created_at,
        id, tenant_id, queue_id, job_type_id, available_at, priority, max_attempts, timeout_seconds, state, ageing_seconds,
        is_fair, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked, version, correlation_id, created_by
    from (
        {{ resolve_specs((
            select index, spec.*
            from generate_subscripts(spec_numbers, 1) as index
            cross join lateral jsonb_populate_record(null::pgbroker.job_spec, specs -> spec_numbers[index] - 1) as spec
        )) }}
    ) as resolved_job
),
inserted as (
    {{ insert_jobs(user) }}
    from new_job
    where (select count(*) from new_job) = cardinality(spec_numbers)
    returning id
),
new_ids as materialized (
    select array(select id from inserted) as ids
),
inserted_payload as (
    {{ insert_payloads((select ids from new_ids)[index]) }}
    from (select *, all_arguments -> index - 1 as arguments from new_job) as new_job
    where (select ids from new_ids) <> '{}'
)
select ids, (select tenant_id from new_job limit 1) into job_ids, owner_id from new_ids


-- fragment: optional_payload_columns
-- The columns of pgbroker.job_payload that can be null.
headers, correlation_id, created_by


-- fragment: resolve_specs
-- Turn the rows of the table expression $1, which has the columns of pgbroker.job_spec, into rows for insert_jobs. Names
-- become IDs and durations become times. A spec whose queue, job type or tenant does not exist has no row.
select *, {{ initial_state }}
from (
    select
        given.*, queue.id as queue_id, queue.ageing_seconds, queue.is_fair, job_type.id as job_type_id,
        tenant.id as tenant_id,
        pgbroker.clock() as created_at,
        greatest(pgbroker.clock(), start_at, pgbroker.clock() + make_interval(secs => start_in)) as available_at,
        least(expire_at, pgbroker.clock() + make_interval(secs => expire_in)) as latest_start,
        least(finish_at, pgbroker.clock() + make_interval(secs => finish_in)) as deadline_at,
        null::bigint as id, 0 as attempt, 0 as deaths, 0 as interruptions, false as is_tracked
    from $1 as given
    cross join lateral (select id, ageing_seconds, is_fair from pgbroker.queue where name = given.queue offset 0) as queue
    cross join lateral (select id from pgbroker.job_type where name = given.job_type offset 0) as job_type
    cross join lateral (select id from pgbroker.tenant where name = given.tenant offset 0) as tenant
) as resolved


-- name: insert_jobs
-- purpose: insert many jobs, with IDs in the order given
-- params:  specs json (an array of distinct pgbroker.job_specs), spec_count int; by position: spec_numbers int[] (positions
--          in specs, from 1), arguments jsonb (an array), headers jsonb (an array)
-- returns: ids bigint[]; empty, and nothing is inserted, when any queue, job type or tenant does not exist
-- moves:   -> pending | scheduled | blocked
-- locks:   only the new rows
-- index:   queue_name_key
with spec as materialized (
    {{ resolve_specs(json_populate_recordset(null::pgbroker.job_spec, %(specs)s::json) with ordinality) }}
),
item as materialized (
    select spec_number, position::int - 1 as index, nullif(%(headers)s::jsonb -> position::int - 1, 'null') as headers
    from unnest(%(spec_numbers)s::int[]) with ordinality as given (spec_number, position)
    where (select count(*) from spec) = %(spec_count)s::int
),
inserted as (
    {{ insert_jobs(user) }}
    from item
    join spec on spec.ordinality = item.spec_number
    order by index
    returning id
),
new_ids as materialized (
    select array(select id from inserted order by id) as ids
),
inserted_payload as (
    {{ insert_payloads((select ids from new_ids)[index + 1]) }}
    from (
        select spec.*, index, %(arguments)s::jsonb -> index as arguments, headers
        from item
        join spec on spec.ordinality = item.spec_number
    ) as new_job
)
select ids from new_ids;
