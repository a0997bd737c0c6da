-- purpose: count occurrences of a schedule that were made beside its timetable
-- params:  id bigint, made int
-- returns: nothing
-- moves:
-- locks:   the schedule, which this transaction holds already
-- index:   schedule_pkey
update pgbroker.schedule
set made_count = made_count + %(made)s::int
where id = %(id)s::bigint;
