-- purpose: read the states of a new job's parents, after lock_parents
-- params:  job_ids bigint[], group_ids bigint[], signals text[]; tenant text (for the signals)
-- returns: kind (0 job, 1 run group, 5 signal), id (for a signal, its position from 1), state, tenant, name (for a job,
--          its type), run_group_id; no row for a parent that doesn't exist or a signal that wasn't sent
-- moves:
-- locks:
-- index:   job_pkey, archived_job_pkey, run_group_pkey, signal_name_key
select {{ target.job }} as kind, wanted.id, found.state::int, tenant.name, job_type.name, found.run_group_id
from unnest(%(job_ids)s::bigint[]) as wanted (id)
cross join lateral (
    (
        select state, tenant_id, job_type_id, run_group_id
        from pgbroker.job
        where job.id = wanted.id
    )
    union all
    (
        select state, tenant_id, job_type_id, run_group_id
        from pgbroker.archived_job
        where archived_job.id = wanted.id
    )
    offset 0
) as found
cross join lateral (select name from pgbroker.tenant where tenant.id = found.tenant_id offset 0
) as tenant
cross join lateral (select name from pgbroker.job_type where job_type.id = found.job_type_id offset 0
) as job_type
union all
select {{ target.group }}, wanted.id, found.state::int, tenant.name, found.name, found.id
from unnest(%(group_ids)s::bigint[]) as wanted (id)
cross join lateral (
    select id, state, tenant_id, name
    from pgbroker.run_group
    where run_group.id = wanted.id
    offset 0
) as found
cross join lateral (select name from pgbroker.tenant where tenant.id = found.tenant_id offset 0
) as tenant
union all
select {{ target.signal }}, wanted.position, 1, owner.name, wanted.name, null
from pgbroker.tenant as owner
cross join unnest(%(signals)s::text[]) with ordinality as wanted (name, position)
cross join lateral (
    select
    from pgbroker.signal
    where signal.tenant_id = owner.id and signal.name = wanted.name
    offset 0
) as sent
where owner.name = %(tenant)s
