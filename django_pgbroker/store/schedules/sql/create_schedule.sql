-- purpose: store a schedule
-- params:  tenant, name text; definition jsonb; is_enabled boolean; owner, created_by text (or null); counts_from,
--          next_run_at timestamptz
-- returns: id, tenant_id; no row when the tenant does not exist
-- moves:
-- locks:   the new row; waits for a transaction that is inserting the same name
-- index:   tenant_name_key
insert into pgbroker.schedule (
    tenant_id, name, definition, is_enabled, disabled_at, disabled_by, owner, created_by, counts_from, next_run_at, wake_at
)
select
    id, %(name)s::text, %(definition)s::jsonb, %(is_enabled)s::boolean,
    case when not %(is_enabled)s::boolean then pgbroker.clock() end,
    case when not %(is_enabled)s::boolean then %(created_by)s::text end, %(owner)s::text, %(created_by)s::text,
    %(counts_from)s::timestamptz, %(next_run_at)s::timestamptz, %(next_run_at)s::timestamptz
from pgbroker.tenant
where name = %(tenant)s::text
returning id, tenant_id;
