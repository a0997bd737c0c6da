-- purpose: hold the row of a breaker while an operator decides about it
-- params:  name text
-- returns: id, state, whether an open one stays open until it is closed by hand, job_type_ids, queue_id (or null)
-- moves:
-- locks:   the breaker's row
-- index:   breaker_name_key
select id, state, state = {{ breaker.open }} and probes_at is null, job_type_ids, queue_id
from pgbroker.breaker
where name = %(name)s
for no key update
