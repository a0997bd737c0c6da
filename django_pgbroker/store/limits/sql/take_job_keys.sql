-- purpose: give keys to jobs
-- params:  by position: keys text[], job_ids bigint[], tenants text[], periods float8[], requests text[] (or null)
-- returns: nothing
-- moves:
-- locks:   the keys' rows, which the caller has locked
-- index:   job_key_pkey, tenant_name_key
-- The rows exist. ON CONFLICT reaches each one through the index, where a join could scan the table.
insert into pgbroker.job_key (id, job_id, tenant_id, held_until, request)
select
    item.id, job_id, (select id from pgbroker.tenant where name = item.tenant),
    pgbroker.clock() + make_interval(secs => period), request
from unnest(
    %(keys)s::uuid[], %(job_ids)s::bigint[], %(tenants)s::text[], %(periods)s::float8[], %(requests)s::uuid[]
) as item (id, job_id, tenant, period, request)
on conflict (id) do update
set job_id = excluded.job_id, tenant_id = excluded.tenant_id, held_until = excluded.held_until, request = excluded.request
