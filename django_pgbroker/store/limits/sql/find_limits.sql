-- purpose: read the limits that have one name
-- params:  name text
-- returns: id, scope, target_id, whether an operator has set it, kind, maximum, per_seconds, burst
-- moves:
-- locks:   none
-- index:   job_limit_name_key
select id, scope, target_id, overridden_at is not null, kind, maximum, per_seconds, burst
from pgbroker.job_limit
where name = %(name)s::text
order by kind
