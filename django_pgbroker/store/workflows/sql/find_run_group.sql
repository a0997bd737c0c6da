-- purpose: find a run group by its id, or by its name within its tenant
-- params:  id bigint, tenant text, name text (either the first, or the other two)
-- returns: id, name, tenant, sealed_at, seal_by
-- moves:
-- locks:
-- index:   run_group_pkey, run_group_name_key
select found.id, found.name, tenant.name, found.sealed_at, found.seal_by
from (
    (
        select id, name, tenant_id, sealed_at, seal_by
        from pgbroker.run_group
        where run_group.id = %(id)s::bigint
    )
    union all
    (
        select run_group.id, run_group.name, tenant_id, sealed_at, seal_by
        from pgbroker.tenant as owner
        cross join lateral (
            select id, name, tenant_id, sealed_at, seal_by
            from pgbroker.run_group
            where run_group.tenant_id = owner.id and run_group.name = %(name)s::text
            offset 0
        ) as run_group
        where owner.name = %(tenant)s::text
    )
) as found
cross join lateral (select name from pgbroker.tenant where tenant.id = found.tenant_id offset 0
) as tenant
