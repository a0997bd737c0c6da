-- purpose: find which of these groups exist, to distinguish locked groups from deleted ones
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:
-- index:   run_group_pkey
select id
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
