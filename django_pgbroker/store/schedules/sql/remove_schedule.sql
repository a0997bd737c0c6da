-- purpose: mark a schedule as removed, because its code base no longer declares it
-- params:  id bigint
-- returns: nothing
-- moves:
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set removed_at = pgbroker.clock(), updated_at = pgbroker.clock()
where id = %(id)s::bigint;
