-- purpose: find out whether any of these keys has a row, held or not; this takes less planning than find_key_holders
-- params:  keys text[]
-- returns: one row if so
-- moves:
-- locks:   none
-- index:   job_key_pkey
select id from pgbroker.job_key where id = any (%(keys)s::uuid[]) limit 1
