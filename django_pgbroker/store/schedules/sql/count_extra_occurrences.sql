-- purpose: count occurrences that were created manually or by a backfill
-- params:  id bigint, made int
-- returns: nothing
-- moves:
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set made_count = made_count + %(made)s::int
where id = %(id)s::bigint;
