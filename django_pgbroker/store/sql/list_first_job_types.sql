-- purpose: list the oldest job types
-- params:  first bigint
-- returns: id, name
-- moves:
-- locks:   none
-- index:   job_type_pkey
select id, name from pgbroker.job_type order by id limit %(first)s::bigint
