-- purpose: check whether a worker's row exists; after a restore or a failover it may be missing or belong to another
--          worker
-- params:  worker_id bigint, registration text
-- returns: one boolean
-- moves:
-- locks:   none
-- index:   worker_pkey
select {{ is_registered }}
