-- purpose: make a scheduled job pending before it is due, to run it manually
-- params:  id bigint
-- returns: nothing
-- moves:   scheduled -> pending
-- locks:   the job row, skipped if it is locked
-- index:   job_pkey
update pgbroker.job
set state = {{ job.pending }}, available_at = least(available_at, pgbroker.clock())
where id = any (array(select id from pgbroker.job where id = %(id)s::bigint and state = {{ job.scheduled }} for no key update skip locked))
