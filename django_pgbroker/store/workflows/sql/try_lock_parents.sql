-- purpose: like lock_parents, without waiting
-- params:  job_ids bigint[], group_ids bigint[]
-- returns: kind (0 job, 1 run group) and id of each locked parent; a live job without a row is locked by another
--          transaction
-- moves:
-- locks:   live rows of the jobs by id (key share), rows of the groups by id (share), skipping locked rows
-- index:   job_pkey, run_group_pkey
with held_job as materialized (
    select id
    from pgbroker.job
    where id = any (%(job_ids)s::bigint[])
    order by id
    for key share skip locked
),
held_group as materialized (
    select id
    from pgbroker.run_group
    where id = any (%(group_ids)s::bigint[])
    order by id
    for share skip locked
)
select {{ target.job }}, id
from held_job
union all
select {{ target.group }}, id
from held_group
