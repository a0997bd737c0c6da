-- purpose: hold the groups in which errors are about to be counted
-- params:  fingerprints bigint[]
-- returns: fingerprints of groups that another holds; one that is not there yet is free
-- moves:
-- locks:   groups by fingerprint, skipping rows that others hold: an operator's open transaction holds up one group alone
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
