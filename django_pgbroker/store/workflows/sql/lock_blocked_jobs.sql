-- purpose: lock blocked jobs before their edges are updated
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   job rows by id, skipping those locked by a new dependency, an action or a release
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
order by id
for update skip locked
