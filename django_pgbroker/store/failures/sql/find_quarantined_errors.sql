-- purpose: find which of these errors are quarantined, before maintenance requeues the jobs that it reclaims
-- params:  fingerprints bigint[]
-- returns: fingerprint
-- moves:
-- locks:   none
-- index:   error_group_pkey
select fingerprint
from pgbroker.error_group
where fingerprint = any (%(fingerprints)s::bigint[]) and quarantined_at is not null
