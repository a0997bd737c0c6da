-- purpose: find the edges that wait for one signal
-- params:  tenant_id bigint; name text; batch int
-- returns: id
-- moves:
-- locks:
-- index:   job_dependency_signal
select id
from pgbroker.job_dependency
where tenant_id = %(tenant_id)s::bigint
  and signal = %(name)s::text
  and not satisfied
  and failed_at is null
limit %(batch)s::int
