-- On one edge of each step that ctx.add() has stored, the hash of that step. A retry of the parent job skips the step.
alter table pgbroker.job_dependency add column addition uuid;

-- Internal. Insert run groups, jobs and the edges between them, and return the IDs of the groups and the jobs.
-- A reference is an ID, a negative position among this call's groups or jobs, or 0 for none. If the tenant, a queue or a
-- job type does not exist, it inserts nothing and returns null. A group is sealed, unless it has at_deadline.
create function pgbroker.insert_workflow_v1(
    tenant_name text, groups json, specs jsonb, spec_numbers int[], group_refs bigint[], offsets int[], all_arguments jsonb,
    all_headers jsonb, edges json, deltas json
) returns bigint[]
language plpgsql volatile
set plan_cache_mode = force_generic_plan
set jit = off
as $$
declare
    owner_id bigint;
    new_group record;
    new_group_id bigint;
    group_ids bigint[] := '{}';
    job_ids bigint[] := '{}';
begin
    if groups is not null or cardinality(spec_numbers) = 0 then
        select id into owner_id from pgbroker.tenant where name = tenant_name;
        if not found then
            return null;
        end if;
    end if;
    if groups is not null then
        perform
        from jsonb_to_recordset(specs) as given (queue text, job_type text)
        where not exists (select from pgbroker.queue where name = given.queue offset 0)
           or not exists (select from pgbroker.job_type where name = given.job_type offset 0);
        if found then
            return null;
        end if;
        for new_group in
            select *
            from json_to_recordset(groups) as given (
                name text, policy smallint, threshold float8, fails_when_empty boolean, created_by text, is_chain boolean,
                parent_ref bigint, members bigint, earlier int, seal_in float8, seal_at timestamptz, at_deadline smallint
            )
        loop
            insert into pgbroker.run_group (
                tenant_id, name, completion_policy, threshold, fails_when_empty, created_by, is_chain, parent_id,
                member_count, created_at, sealed_at, seal_by, at_deadline
            )
            values (
                owner_id, new_group.name, new_group.policy, new_group.threshold, new_group.fails_when_empty,
                new_group.created_by, new_group.is_chain,
                case when new_group.parent_ref < 0 then group_ids[-new_group.parent_ref] else nullif(new_group.parent_ref, 0) end,
                new_group.members, pgbroker.clock() - new_group.earlier * interval '1 microsecond',
                case when new_group.at_deadline is null then pgbroker.clock() end,
                least(new_group.seal_at, pgbroker.clock() + make_interval(secs => new_group.seal_in)),
                coalesce(new_group.at_deadline, 0)
            )
            returning id into new_group_id;
            group_ids := array_append(group_ids, new_group_id);
        end loop;
    end if;
    if cardinality(spec_numbers) > 0 then
        with new_job as materialized (
            select
                index, nullif(all_headers -> index - 1, 'null') as headers,
                case when group_refs[index] < 0 then group_ids[-group_refs[index]] else nullif(group_refs[index], 0) end as run_group_id,
                created_at - offsets[index] * interval '1 microsecond' as created_at,
                id, tenant_id, queue_id, job_type_id, available_at, priority, max_attempts, timeout_seconds, state, ageing_seconds,
                is_fair, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked, version, correlation_id, created_by
            from (
                select *, case
                    when unmet > 0 then 3
                    when available_at > pgbroker.clock() then 2
                    else 0
                end as state,
                coalesce(least(latest_start, deadline_at), 'infinity') as expires_at
                from (
                    select
                        given.*, queue.id as queue_id, queue.ageing_seconds, queue.is_fair, job_type.id as job_type_id,
                        tenant.id as tenant_id,
                        pgbroker.clock() as created_at,
                        greatest(pgbroker.clock(), start_at, pgbroker.clock() + make_interval(secs => start_in)) as available_at,
                        least(expire_at, pgbroker.clock() + make_interval(secs => expire_in)) as latest_start,
                        least(finish_at, pgbroker.clock() + make_interval(secs => finish_in)) as deadline_at,
                        null::bigint as id, 0 as attempt, 0 as deaths, 0 as interruptions, false as is_tracked
                    from (
                    select index, spec.*
                    from generate_subscripts(spec_numbers, 1) as index
                    cross join lateral jsonb_populate_record(null::pgbroker.job_spec, specs -> spec_numbers[index] - 1) as spec
                ) as given
                    cross join lateral (select id, ageing_seconds, is_fair from pgbroker.queue where name = given.queue offset 0) as queue
                    cross join lateral (select id from pgbroker.job_type where name = given.job_type offset 0) as job_type
                    cross join lateral (select id from pgbroker.tenant where name = given.tenant offset 0) as tenant
                ) as resolved
            ) as resolved_job
        ),
        inserted as (
            insert into pgbroker.job (
                id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds,
                state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked, fair_tenant_id, sequence_id
            )
            overriding user value
            select
                id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds,
                state, (available_at) - make_interval(secs => (priority) * (case
                    when (priority) = 0 then 0
                    when coalesce(headers -> 'pgbroker.strict', headers -> 'pgbroker.celery') <> '0' then 1000000 * least(ageing_seconds, 1)
                    else ageing_seconds
                end)),
                expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked,
                case when is_fair then tenant_id end,
                hashtextextended((0)::text || ':' || (tenant_id)::text || ':' || (headers ->> 'pgbroker.sequence'), 0) & 9223372036854775807
            from new_job
            where (select count(*) from new_job) = cardinality(spec_numbers)
            returning id
        ),
        new_ids as materialized (
            select array(select id from inserted) as ids
        ),
        inserted_payload as (
            insert into pgbroker.job_payload (job_id, version, arguments, headers, correlation_id, created_by)
            select (select ids from new_ids)[index], version, arguments, headers, correlation_id, created_by
            from (select *, all_arguments -> index - 1 as arguments from new_job) as new_job
            where (select ids from new_ids) <> '{}'
        )
        select ids, (select tenant_id from new_job limit 1) into job_ids, owner_id from new_ids;
        if cardinality(job_ids) = 0 then
            return null;
        end if;
    end if;
    if edges is not null then
        insert into pgbroker.job_dependency (
            tenant_id, job_id, depends_on_job_id, depends_on_group_id, on_failure, callback, addition
        )
        select
            owner_id, case when child_ref < 0 then job_ids[-child_ref] else child_ref end,
            case when job_ref < 0 then job_ids[-job_ref] else job_ref end,
            case when group_ref < 0 then group_ids[-group_ref] else group_ref end, on_failure, callback, addition
        from json_to_recordset(edges) as given (
            child_ref bigint, job_ref bigint, group_ref bigint, on_failure smallint, callback smallint, addition uuid
        );
    end if;
    if deltas is not null then
        insert into pgbroker.run_group_delta (run_group_id, members)
        select case when group_ref < 0 then group_ids[-group_ref] else group_ref end, members
        from json_to_recordset(deltas) as given (group_ref bigint, members bigint);
    end if;
    return group_ids || job_ids;
end
$$;

revoke all on function pgbroker.insert_workflow_v1 from public;

-- Roles that can enqueue jobs need no new grant after this migration.
do $$
declare
    recipient text;
begin
    for recipient in
        select distinct case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_proc, aclexplode(proacl) as acl
        where pg_proc.oid = 'pgbroker.insert_job_v1'::regproc
    loop
        execute format('grant execute on function pgbroker.insert_workflow_v1 to %s', recipient);
    end loop;
end
$$;
