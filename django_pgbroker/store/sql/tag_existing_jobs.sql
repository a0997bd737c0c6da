-- purpose: add tags to jobs that may have been deleted
-- params:  by position: ids bigint[], tenants text[], tags text[]
-- returns: nothing
-- moves:
-- locks:   the new rows, in a fixed order; waits for a transaction that is adding the same tag
-- index:   tenant_name_key, job_pkey, archived_job_pkey
insert into pgbroker.job_tag (job_id, tenant_id, tag)
select job_id, (select id from pgbroker.tenant where name = item.tenant), tag
from unnest(%(ids)s::bigint[], %(tenants)s::text[], %(tags)s::text[]) as item (job_id, tenant, tag)
where {{ job_exists(item.job_id) }}
order by job_id, tag
on conflict do nothing
