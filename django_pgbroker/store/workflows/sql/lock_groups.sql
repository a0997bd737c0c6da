-- purpose: lock run groups before their deltas are aggregated
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   group rows by id, skipping those locked by another aggregation, a seal or a new dependency
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for no key update skip locked
