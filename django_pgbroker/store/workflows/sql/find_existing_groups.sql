-- purpose: tell groups that are held by others from those that are gone
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
