-- purpose: delete the finished steps and the cursor of a job that is not running
-- params:  id bigint
-- returns: nothing
-- moves:
-- locks:   the steps' rows; the caller has locked the job's
-- index:   job_step_pkey
delete from pgbroker.job_step where job_id = %(id)s::bigint
