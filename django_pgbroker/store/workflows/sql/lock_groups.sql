-- purpose: hold the groups whose deltas are to be folded
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   group rows by id, skipping those that another fold, a seal or a producer of edges has
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for no key update skip locked
