-- purpose: store a signal, unless it was already sent
-- params:  tenant, name text; payload jsonb; sent_by text (or null)
-- returns: id of the tenant, whether the signal is new; no row when the tenant does not exist
-- moves:
-- locks:   the new row
-- index:   tenant_name_key
with owner as materialized (
    select id
    from pgbroker.tenant
    where name = %(tenant)s
),
stored as (
    insert into pgbroker.signal (tenant_id, name, payload, sent_by)
    select owner.id, %(name)s::text, %(payload)s::jsonb, %(sent_by)s::text
    from owner
    on conflict (tenant_id, name) do nothing
    returning id
)
select owner.id, exists (select from stored)
from owner
