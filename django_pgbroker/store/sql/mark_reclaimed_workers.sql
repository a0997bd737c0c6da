-- purpose: record that these workers lost several jobs, so that the last one to expire does not appear to be lost alone
-- params:  ids bigint[]
-- returns: nothing
-- moves:
-- locks:   worker rows, skipping locked rows
-- index:   worker_pkey
update pgbroker.worker
set reclaimed_at = pgbroker.clock()
where id = any (array(select id from pgbroker.worker where id = any (%(ids)s::bigint[]) for no key update skip locked))
