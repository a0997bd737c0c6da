-- purpose: rename a schedule after its job type
-- params:  id bigint, name text
-- returns: nothing
-- moves:
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set name = %(name)s::text, updated_at = pgbroker.clock()
where id = %(id)s::bigint;
