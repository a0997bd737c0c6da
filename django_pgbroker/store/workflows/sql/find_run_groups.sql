-- purpose: find a run group by its id or by its name
-- params:  id bigint (or null), name text (or null), tenant text (null: any)
-- returns: id, name, tenant (its name), state, whether it is sealed
-- moves:
-- locks:   none
-- index:   run_group_pkey, run_group_name_key
select
    id, name, (select tenant.name from pgbroker.tenant where tenant.id = tenant_id) as tenant, state,
    sealed_at is not null
from pgbroker.run_group
where id = any ((
    select array(select %(id)s::bigint)
    || array(
        select run_group.id
        from pgbroker.tenant
        cross join lateral (
            select id
            from pgbroker.run_group
            where run_group.tenant_id = tenant.id and run_group.name = %(name)s::text
            -- Without this, the subquery becomes a join, which may scan the index of names for each tenant.
            offset 0
        ) as run_group
    )
)::bigint[])
  and (
      %(tenant)s::text is null
      or tenant_id = (select tenant.id from pgbroker.tenant where tenant.name = %(tenant)s::text)
  )
order by id
