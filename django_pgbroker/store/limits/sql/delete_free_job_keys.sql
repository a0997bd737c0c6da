-- purpose: delete locked keys that are still free; the statement that locked them could not see a job committed meanwhile
-- params:  keys text[]
-- returns: nothing
-- moves:
-- locks:   the keys' rows, which the caller has locked
-- index:   job_key_pkey, job_pkey
delete from pgbroker.job_key
where id = any (%(keys)s::uuid[]) and not {{ is_key_held }}
