-- purpose: lock a job type for an operator's action
-- params:  name text
-- returns: id, whether it is quarantined, quarantine_reason
-- moves:
-- locks:   the type's row
-- index:   job_type_name_key
select id, quarantined_at is not null, quarantine_reason
from pgbroker.job_type
where name = %(name)s
for no key update
