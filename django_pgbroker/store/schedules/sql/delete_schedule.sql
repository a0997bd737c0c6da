-- purpose: forget a schedule; the rows of its occurrences are left to a duty
-- params:  id bigint
-- returns: nothing
-- moves:
-- locks:   the schedule, which this transaction holds already
-- index:   schedule_pkey
delete from pgbroker.schedule
where id = %(id)s::bigint;
