-- purpose: the names and states of run groups, and which groups they are within
-- params:  ids bigint[]
-- returns: id, name, state, parent_id
-- moves:
-- locks:   none
-- index:   run_group_pkey
select id, name, state, parent_id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
