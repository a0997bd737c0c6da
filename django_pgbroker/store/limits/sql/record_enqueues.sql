-- purpose: count new jobs towards a tenant's enqueue rate
-- params:  name text, jobs int, period float8
-- returns: nothing
-- moves:
-- locks:   only the new row
-- index:   tenant_name_key
insert into pgbroker.enqueue_count (tenant_id, expires_at, jobs)
select id, pgbroker.clock() + make_interval(secs => %(period)s::float8), %(jobs)s::int
from pgbroker.tenant
where name = %(name)s::text
