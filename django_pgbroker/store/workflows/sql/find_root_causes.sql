-- purpose: find the root cause of each failed group: the recorded job, else that of a nested group, else a member that
--          did not complete
-- params:  group_ids bigint[], and by the same position: job_ids bigint[] (the recorded jobs, or null); most bigint
--          (members scanned if there is no dead letter)
-- returns: group id, id, state, job_type (name), culprit_id; no row if there is no such job
-- moves:
-- locks:
-- index:   archived_job_pkey
-- The fallbacks use the indexes run_group_parent and archived_job_group. Each only runs if the previous one found
-- nothing.
select run_group.id, found.id, found.state, found.job_type, found.culprit_id
from unnest(%(group_ids)s::bigint[], %(job_ids)s::bigint[]) as run_group (id, noted)
cross join lateral (
    select id, state, (select name from pgbroker.job_type where job_type.id = job_type_id) as job_type, culprit_id
    from (
        (
            select id, state, job_type_id, culprit_id
            from pgbroker.archived_job
            where id = run_group.noted and state > {{ job.completed }}
            limit 1
        )
        union all
        (
            select id, state, job_type_id, culprit_id
            from pgbroker.archived_job
            where state > {{ job.completed }}
              and id = any (array(
                  select nested.culprit_id
                  from pgbroker.run_group as nested
                  where nested.parent_id = any (array[run_group.id]) and nested.parent_id is not null and state = {{ group.failed }}
                  order by nested.parent_id, nested.id
                  limit 1
              ))
            limit 1
        )
        union all
        (
            select id, state, job_type_id, culprit_id
            from pgbroker.archived_job
            where run_group_id = any (array[run_group.id]) and run_group_id is not null and state = {{ job.dead }}
            order by run_group_id, id
            limit 1
        )
        union all
        (
            select id, state, job_type_id, culprit_id
            from (
                select id, state, job_type_id, culprit_id
                from pgbroker.archived_job
                where run_group_id = any (array[run_group.id]) and run_group_id is not null
                order by run_group_id, id
                limit %(most)s::bigint
            ) as member
            where state > {{ job.completed }}
            limit 1
        )
    ) as candidate
    limit 1
) as found
