-- purpose: read when a live job was enqueued, without locking the archive's partitions in the caller's transaction
-- params:  id bigint
-- returns: created_at; no row when the job has finished or is unknown
-- moves:
-- locks:   none
-- index:   job_pkey
select created_at from pgbroker.job where id = %(id)s::bigint;
