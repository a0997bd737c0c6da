-- purpose: count the tenants and job types that error groups affect, for a list page
-- params:  fingerprints bigint[], most bigint (members scanned per group)
-- returns: fingerprint, tenants, job types; these are lower bounds if a group has more members
-- moves:
-- locks:   none
-- index:   error_group_member_key
select wanted.fingerprint, counted.tenants, counted.job_types
from unnest(%(fingerprints)s::bigint[]) as wanted (fingerprint)
cross join lateral (
    select count(distinct tenant_id) as tenants, count(distinct job_type_id) as job_types
    from (
        select tenant_id, job_type_id
        from pgbroker.error_group_member
        where error_group_member.fingerprint = wanted.fingerprint
        order by tenant_id, queue_id, job_type_id
        limit %(most)s::bigint
    ) as member
) as counted
