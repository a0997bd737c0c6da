-- purpose: keep the states of run groups from changing while their dependents are updated
-- params:  ids bigint[]
-- returns: id, name, state, has_ended, culprit_id, reason
-- moves:
-- locks:   group rows by id, shared, skipping those that are being aggregated
-- index:   run_group_pkey
select id, name, state, ended_at is not null, culprit_id, reason
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id
for share skip locked
