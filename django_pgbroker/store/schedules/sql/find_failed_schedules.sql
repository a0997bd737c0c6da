-- purpose: list the active schedules whose next run could not be enqueued
-- params:
-- returns: id, counts_from
-- moves:
-- locks:   none
-- index:   schedule_failing
select id, counts_from
from pgbroker.schedule
where failures > 0 and case when is_enabled then removed_at is null end
order by id
