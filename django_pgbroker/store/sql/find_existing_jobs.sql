-- purpose: find which IDs belong to live or finished jobs, in one snapshot
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   none
-- index:   job_pkey, archived_job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
union all
select archived.id
from unnest(%(ids)s::bigint[]) as wanted (id)
cross join lateral (
    select id
    from pgbroker.archived_job
    where archived_job.id = wanted.id
    offset 0
) as archived
