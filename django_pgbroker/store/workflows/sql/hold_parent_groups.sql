-- purpose: keep groups from being decided while jobs that wait for them come back
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   group rows by id, shared, waiting for a fold that has them
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for share
