-- purpose: end the retry delay of these schedules, in the transaction that tries them
-- params:  ids bigint[]
-- returns: nothing
-- moves:
-- locks:   the schedules, for no key update, skipping locked rows
-- index:   schedule_pkey
update pgbroker.schedule
set wake_at = pgbroker.clock()
where id = any (array(
    select id from pgbroker.schedule where id = any (%(ids)s::bigint[]) and failures > 0 for no key update skip locked
))
