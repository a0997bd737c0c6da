-- purpose: remove a key from a job, if the job still has it
-- params:  key text, job_id bigint
-- returns: nothing
-- moves:
-- locks:   the key's row
-- index:   job_key_pkey
delete from pgbroker.job_key
where id = %(key)s::uuid and job_id = %(job_id)s::bigint
