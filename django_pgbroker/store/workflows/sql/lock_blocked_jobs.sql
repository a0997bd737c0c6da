-- purpose: hold blocked jobs whose edges are to be settled
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   job rows by id, skipping those that a producer of edges, a verb or a release has
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
order by id
for update skip locked
