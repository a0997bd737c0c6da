-- purpose: lock a breaker for an operator's action
-- params:  name text
-- returns: id, state, whether it stays open until it is closed manually, job_type_ids, queue_id (or null)
-- moves:
-- locks:   the breaker's row
-- index:   breaker_name_key
select id, state, state = {{ breaker.open }} and probes_at is null, job_type_ids, queue_id
from pgbroker.breaker
where name = %(name)s
for no key update
