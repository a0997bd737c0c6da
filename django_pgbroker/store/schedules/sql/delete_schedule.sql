-- purpose: delete a schedule; maintenance deletes its occurrences later
-- params:  id bigint
-- returns: nothing
-- moves:
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
delete from pgbroker.schedule
where id = %(id)s::bigint;
