-- purpose: count_queue_depth, including the jobs that row-level security hides from the caller
-- params:  name text, most bigint
-- returns: the count
-- moves:
-- locks:   none
-- index:   job_claim, job_due, job_blocked, job_parked, queue_name_key
select pgbroker.count_queue_depth(%(name)s::text, %(most)s::bigint)
