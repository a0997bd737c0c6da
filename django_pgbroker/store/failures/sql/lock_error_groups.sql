-- purpose: lock the groups that deltas are about to be added to
-- params:  fingerprints bigint[]
-- returns: the fingerprints of the groups that another transaction has locked; a group that doesn't exist yet is free
-- moves:
-- locks:   groups by fingerprint, skipping locked rows, so that an operator's open transaction only delays one group
-- index:   error_group_pkey
with free as materialized (
    select fingerprint
    from pgbroker.error_group
    where fingerprint = any (%(fingerprints)s::bigint[])
    order by fingerprint
    for no key update skip locked
)
select fingerprint
from pgbroker.error_group
where fingerprint = any (%(fingerprints)s::bigint[]) and fingerprint not in (select fingerprint from free)
