-- purpose: lock the run groups that weren't sealed in time
-- params:  batch int
-- returns: id, name, seal_by, at_deadline
-- moves:
-- locks:   the groups' rows, skipping those that are gaining a member or being sealed
-- index:   run_group_unsealed
select id, name, seal_by, at_deadline
from pgbroker.run_group
where sealed_at is null and seal_by <= (select pgbroker.clock())
order by seal_by, id
limit %(batch)s::int
for update skip locked
