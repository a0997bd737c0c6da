-- purpose: resolve dependencies given by name to job and run group IDs
-- params:  tenant text; kinds smallint[] (2 a member of a run group, 3 a key, 4 a run group), names text[], groups
--          text[] (a member's group name, or null for group_id), by position; group_id bigint (or null)
-- returns: position from 1, kind, ID of a job or a group; no row for a target that doesn't exist
-- moves:
-- locks:
-- index:   job_name_member, job_name_key, run_group_name_key
with wanted as materialized (
    select position, kind, wanted.name, owner.id as tenant_id,
        case when group_name is null then %(group_id)s::bigint else (
            select id from pgbroker.run_group where run_group.tenant_id = owner.id and run_group.name = group_name
        ) end as group_id
    from pgbroker.tenant as owner
    cross join unnest(%(kinds)s::smallint[], %(names)s::text[], %(groups)s::text[])
        with ordinality as wanted (kind, name, group_name, position)
    where owner.name = %(tenant)s
)
select position, kind, found.job_id
from wanted
cross join lateral (
    select job_id
    from pgbroker.job_name
    where job_name.run_group_id = wanted.group_id and job_name.name = wanted.name
    offset 0
) as found
where kind = {{ target.member }}
union all
select position, kind, found.job_id
from wanted
cross join lateral (
    select job_id
    from pgbroker.job_name
    where job_name.tenant_id = wanted.tenant_id and job_name.run_group_id is null and job_name.name = wanted.name
    offset 0
) as found
where kind = {{ target.key }}
union all
select position, kind, found.id
from wanted
cross join lateral (
    select id
    from pgbroker.run_group
    where run_group.tenant_id = wanted.tenant_id and run_group.name = wanted.name
    offset 0
) as found
where kind = {{ target.group_name }}
