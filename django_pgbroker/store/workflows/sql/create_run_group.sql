-- purpose: insert a run group, optionally as a member of another
-- params:  tenant, name text; completion_policy smallint, threshold float8; fails_when_empty boolean; parent_id bigint (or null);
--          created_by text; seal_by_seconds float8, seal_by_at timestamptz (both null: never); at_deadline smallint;
--          is_chain boolean
-- returns: id; no row when the tenant does not exist
-- moves:
-- locks:   the new row; waits for a transaction that is inserting the same name
-- index:   tenant_name_key
with stored as (
    insert into pgbroker.run_group (
        tenant_id, name, completion_policy, threshold, fails_when_empty, parent_id, created_by, seal_by, at_deadline,
        is_chain
    )
    select
        tenant.id, %(name)s::text, %(completion_policy)s::smallint, %(threshold)s::float8,
        %(fails_when_empty)s::boolean, %(parent_id)s::bigint, %(created_by)s::text,
        least(
            %(seal_by_at)s::timestamptz, pgbroker.clock() + make_interval(secs => %(seal_by_seconds)s::float8)
        ),
        %(at_deadline)s::smallint, %(is_chain)s::boolean
    from pgbroker.tenant
    where tenant.name = %(tenant)s
    returning id
),
counted as (
    insert into pgbroker.run_group_delta (run_group_id, members)
    select %(parent_id)s::bigint, 1
    from stored
    where %(parent_id)s::bigint is not null
)
select id
from stored
