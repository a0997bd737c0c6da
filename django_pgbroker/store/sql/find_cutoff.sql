-- purpose: find the cutoff for a bulk action, which ignores newer jobs so that it changes none twice
-- params:
-- returns: the highest id of a live job (0: none), the time as timestamptz
-- moves:
-- locks:   none
-- index:   job_pkey
select coalesce((select id from pgbroker.job order by id desc limit 1), 0), pgbroker.clock()
