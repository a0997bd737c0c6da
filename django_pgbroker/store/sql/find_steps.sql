-- purpose: read a job's completed steps and its cursor from earlier attempts
-- params:  id bigint
-- returns: name (empty: the cursor), result (json text)
-- moves:
-- locks:   none
-- index:   job_step_pkey
select name, result::text
from pgbroker.job_step
where job_id = %(id)s::bigint
