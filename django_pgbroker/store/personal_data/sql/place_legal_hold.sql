-- purpose: place a legal hold, unless the tenant has one
-- params:  tenant_id bigint, actor text, reason text
-- returns: nothing
-- moves:
-- locks:   the new row
-- index:   legal_hold_tenant_key
insert into pgbroker.legal_hold (tenant_id, placed_by, reason)
values (%(tenant_id)s::bigint, %(actor)s::text, %(reason)s::text)
on conflict (tenant_id) do nothing
