-- purpose: read the age of a live job
-- params:  id bigint
-- returns: the seconds since it was enqueued; no row when it has finished
-- moves:
-- locks:   none
-- index:   job_pkey
select extract(epoch from pgbroker.clock() - created_at)::float8 from pgbroker.job where id = %(id)s::bigint
