-- purpose: tell blocked jobs that others hold from those that wait no longer
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
