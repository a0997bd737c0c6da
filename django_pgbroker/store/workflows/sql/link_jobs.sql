-- purpose: store the dependencies, names and run group memberships of jobs that this transaction has just inserted
-- params:  edges jsonb, names jsonb (arrays of objects with the columns below); member_of bigint[] (the run group of each
--          new member); failed_job_ids bigint[], failed_group_ids bigint[] (parents whose outcome is still to be applied)
-- returns: nothing
-- moves:
-- locks:   the new rows; names are taken in sorted order, waiting for a transaction that is taking the same name
-- index:   tenant_name_key
with edge as (
    insert into pgbroker.job_dependency (
        job_id, depends_on_job_id, depends_on_group_id, signal, wanted, is_deferred, satisfied, on_failure, callback,
        deadline_at, tenant_id
    )
    select
        child_id, job_id, group_id, signal, wanted, wanted is not null, is_satisfied, on_failure, callback,
        least(deadline_at, pgbroker.clock() + make_interval(secs => deadline_in)),
        (select id from pgbroker.tenant where name = given.tenant)
    from jsonb_to_recordset(%(edges)s::jsonb) as given (
        child_id bigint, tenant text, job_id bigint, group_id bigint, signal text, wanted jsonb, is_satisfied boolean,
        on_failure smallint, callback smallint, deadline_in float8, deadline_at timestamptz
    )
),
named as (
    insert into pgbroker.job_name (tenant_id, run_group_id, name, job_id)
    select (select id from pgbroker.tenant where name = given.tenant), group_id, name, job_id
    from jsonb_to_recordset(%(names)s::jsonb) as given (job_id bigint, tenant text, group_id bigint, name text)
    order by 1, 2, 3
),
counted as (
    insert into pgbroker.run_group_delta (run_group_id, members)
    select id, count(*)
    from unnest(%(member_of)s::bigint[]) as id
    group by id
)
insert into pgbroker.parent_ending (job_id, run_group_id)
select id, null::bigint from unnest(%(failed_job_ids)s::bigint[]) as id
union all
select null, id from unnest(%(failed_group_ids)s::bigint[]) as id;
