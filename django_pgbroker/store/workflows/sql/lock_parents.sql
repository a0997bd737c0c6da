-- purpose: lock a new job's parents and its run group until the transaction ends; find_parents then reads them, with a
--          snapshot from after the wait
-- params:  job_ids bigint[], group_ids bigint[] (the parents); group_id bigint (the job's run group, or null)
-- returns: id, name and tenant of the job's run group; nulls if it is sealed, overdue or doesn't exist
-- moves:
-- locks:   live rows of the jobs by id (key share), rows of the groups by id (share), the group's row (key share);
--          waits for locked rows
-- index:   job_pkey, run_group_pkey
with held_job as materialized (
    select id
    from pgbroker.job
    where id = any (%(job_ids)s::bigint[])
    order by id
    for key share
),
held_group as materialized (
    select id
    from pgbroker.run_group
    where id = any (%(group_ids)s::bigint[])
    order by id
    for share
),
own as materialized (
    select id, tenant_id, name
    from pgbroker.run_group
    where id = %(group_id)s::bigint
      and sealed_at is null
      and (seal_by is null or seal_by > pgbroker.clock())
    for key share
),
held as materialized (
    select (select count(*) from held_job) as jobs, (select count(*) from held_group) as groups
)
select own.id, own.name, (select tenant.name from pgbroker.tenant where tenant.id = own.tenant_id)
from held
left join own on true
