-- purpose: list the legal holds
-- params:
-- returns: tenant_id, tenant (name), placed_at, placed_by, reason
-- moves:
-- locks:   none
-- index:   legal_hold_pkey, tenant_pkey
select tenant_id, (select name from pgbroker.tenant where tenant.id = tenant_id), placed_at, placed_by, reason
from pgbroker.legal_hold
order by id
