-- purpose: keep the states of run groups from changing while their dependents are redriven
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   group rows by id, shared, waiting for an aggregation
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for share
