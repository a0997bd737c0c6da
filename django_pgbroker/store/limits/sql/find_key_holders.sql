-- purpose: find the jobs that hold keys
-- params:  keys text[]
-- returns: key, job_id, request, the seconds left of its period; no row for a key that is free
-- moves:
-- locks:   none
-- index:   job_key_pkey, job_pkey
select id, job_id, request, date_part('epoch', held_until - pgbroker.clock())
from pgbroker.job_key
where id = any (%(keys)s::uuid[]) and {{ is_key_held }}
