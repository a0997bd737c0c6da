-- purpose: remove the name, creator and reason of run groups
-- params:  ids bigint[]
-- returns: nothing
-- moves:
-- locks:   the groups
-- index:   run_group_pkey
update pgbroker.run_group
set name = '[erased] ' || id, created_by = null, reason = null
where id = any (%(ids)s::bigint[]) and name <> '[erased] ' || id
