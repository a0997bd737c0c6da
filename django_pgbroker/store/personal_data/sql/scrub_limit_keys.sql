-- purpose: remove the text of limit keys. Claims find a key by its ID, so the limit still applies to other jobs.
-- params:  ids bigint[]
-- returns: nothing
-- moves:
-- locks:   rows of limit_key by id
-- index:   limit_key_pkey
update pgbroker.limit_key
set key = '[erased]'
where id = any (array(
    select id from pgbroker.limit_key where id = any (%(ids)s::bigint[]) and key not in ('', '[erased]') order by id for update
))
