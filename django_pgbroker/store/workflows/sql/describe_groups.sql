-- purpose: read the names, states and parent groups of run groups
-- params:  ids bigint[]
-- returns: id, name, state, parent_id
-- moves:
-- locks:   none
-- index:   run_group_pkey
select id, name, state, parent_id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
