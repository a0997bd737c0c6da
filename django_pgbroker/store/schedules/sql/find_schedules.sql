-- purpose: find schedules by id or by name
-- params:  id bigint, name text (one of the two is null), tenant text (or null)
-- returns: id, tenant_id, tenant, name, definition as text, is_enabled, owner, removed_at, counts_from, next_run_at, now
-- moves:
-- locks:   none
-- index:   schedule_pkey, schedule_name_key, tenant_pkey, tenant_name_key
select
    schedule.id, schedule.tenant_id, tenant.name, schedule.name, schedule.definition::text, schedule.is_enabled,
    schedule.owner, schedule.removed_at, schedule.counts_from, schedule.next_run_at, pgbroker.clock() as now
from pgbroker.tenant
join pgbroker.schedule on schedule.tenant_id = tenant.id
where (%(id)s::bigint is null or schedule.id = %(id)s::bigint)
    and (%(name)s::text is null or schedule.name = %(name)s::text)
    and (%(tenant)s::text is null or tenant.name = %(tenant)s::text)
order by tenant.name
limit 20;
