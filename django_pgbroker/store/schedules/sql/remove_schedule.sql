-- purpose: have a schedule rest that its code base does not declare any more
-- params:  id bigint
-- returns: nothing
-- moves:
-- locks:   the schedule, which this transaction holds already
-- index:   schedule_pkey
update pgbroker.schedule
set removed_at = pgbroker.clock(), updated_at = pgbroker.clock()
where id = %(id)s::bigint;
