-- purpose: which of these errors are quarantined, before a duty says where the jobs go that it takes back
-- params:  fingerprints bigint[]
-- returns: fingerprint
-- moves:
-- locks:   none
-- index:   error_group_pkey
select fingerprint
from pgbroker.error_group
where fingerprint = any (%(fingerprints)s::bigint[]) and quarantined_at is not null
