-- purpose: lock an error group for an operator's action
-- params:  fingerprint bigint
-- returns: error_class, whether it is quarantined, quarantine_reason
-- moves:
-- locks:   the group's row
-- index:   error_group_pkey
select error_class, quarantined_at is not null, quarantine_reason
from pgbroker.error_group
where fingerprint = %(fingerprint)s::bigint
for no key update
