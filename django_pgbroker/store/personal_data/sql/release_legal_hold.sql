-- purpose: release a tenant's legal hold
-- params:  tenant_id bigint
-- returns: nothing
-- moves:
-- locks:   the hold
-- index:   legal_hold_tenant_key
delete from pgbroker.legal_hold where tenant_id = %(tenant_id)s::bigint
