-- purpose: read a bounded number of edges from and to jobs, and to run groups
-- params:  ids bigint[] (jobs), group_ids bigint[], most bigint (edges of each job or group, in each direction),
--          total bigint (edges of all of them, in each direction; null for no limit)
-- returns: id, job_id, depends_on_job_id, depends_on_group_id, signal, wanted, is_deferred, callback, satisfied,
--          on_failure, failed_at, reason, deadline_at, sent_at (of its signal, when that was sent)
-- moves:
-- locks:   none
-- index:   job_dependency_child, job_dependency_parent, job_dependency_group, signal_name_key
-- The arrays and the sort columns select the indexes. One job can have most of the edges, so the planner would
-- otherwise scan another index or the table.
select
    id, job_id, depends_on_job_id, depends_on_group_id, signal, wanted, is_deferred, callback, satisfied, on_failure,
    failed_at, reason, deadline_at, (
        select sent_at
        from pgbroker.signal
        where signal.tenant_id = job_dependency.tenant_id and signal.name = job_dependency.signal
    ) as sent_at
from pgbroker.job_dependency
where id = any ((
    select array(
        select found.id
        from unnest(%(ids)s::bigint[]) as child (id)
        cross join lateral (
            select id
            from pgbroker.job_dependency
            where job_dependency.job_id = any (array[child.id])
            order by job_id
            limit %(most)s::bigint
        ) as found
        limit %(total)s::bigint
    )
    || array(
        select found.id
        from unnest(%(ids)s::bigint[]) as parent (id)
        cross join lateral (
            select id
            from pgbroker.job_dependency
            where job_dependency.depends_on_job_id is not null
              and job_dependency.depends_on_job_id = any (array[parent.id])
            order by depends_on_job_id, job_id
            limit %(most)s::bigint
        ) as found
        limit %(total)s::bigint
    )
    || array(
        select found.id
        from unnest(%(group_ids)s::bigint[]) as parent (id)
        cross join lateral (
            select id
            from pgbroker.job_dependency
            where job_dependency.depends_on_group_id is not null
              and job_dependency.depends_on_group_id = any (array[parent.id])
            order by depends_on_group_id, job_id
            limit %(most)s::bigint
        ) as found
        limit %(total)s::bigint
    )
)::bigint[])
order by id
