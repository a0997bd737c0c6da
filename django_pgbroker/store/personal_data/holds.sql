-- The SQL for holds.py: read and change legal holds.


-- name: find_legal_holds
-- purpose: list the legal holds
-- returns: tenant_id, tenant (name), placed_at, placed_by, reason
-- index:   legal_hold_pkey, tenant_pkey
select tenant_id, (select name from pgbroker.tenant where tenant.id = tenant_id), placed_at, placed_by, reason
from pgbroker.legal_hold
order by id;


-- name: place_legal_hold
-- purpose: place a legal hold, unless the tenant has one
-- params:  tenant_id bigint, actor text, reason text
-- locks:   the new row
-- index:   legal_hold_tenant_key
insert into pgbroker.legal_hold (tenant_id, placed_by, reason)
values (%(tenant_id)s::bigint, %(actor)s::text, %(reason)s::text)
on conflict (tenant_id) do nothing;


-- name: release_legal_hold
-- purpose: release a tenant's legal hold
-- params:  tenant_id bigint
-- locks:   the hold
-- index:   legal_hold_tenant_key
delete from pgbroker.legal_hold where tenant_id = %(tenant_id)s::bigint;


-- name: wait_for_lock
-- purpose: take an advisory lock until the transaction ends
-- params:  key bigint, is_shared boolean
-- locks:   the advisory lock
select case when %(is_shared)s::boolean then pg_advisory_xact_lock_shared(%(key)s::bigint) else pg_advisory_xact_lock(%(key)s::bigint) end;
