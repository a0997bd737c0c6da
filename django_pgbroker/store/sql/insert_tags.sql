-- purpose: tag new jobs
-- params:  by position: ids bigint[], tenants text[], tags text[]
-- returns: nothing
-- moves:
-- locks:   only the new rows
-- index:   tenant_name_key
insert into pgbroker.job_tag (job_id, tenant_id, tag)
select job_id, (select id from pgbroker.tenant where name = item.tenant), tag
from unnest(%(ids)s::bigint[], %(tenants)s::text[], %(tags)s::text[]) as item (job_id, tenant, tag)
on conflict do nothing
