-- purpose: read the results of a job's completed parents or of a run group's members, including nested groups
-- params:  id bigint (of the job, or null), group_id bigint (or null), most bigint (one more than the caller accepts)
-- returns: parent ID, name (in its group, else its key, or null), result (JSON text, or null), reason, gone (null, or
--          "job" or "run group" if that parent completed but retention deleted its result); in the order of the edges,
--          and within a group in creation order
-- moves:
-- locks:   none
-- index:   job_dependency_child, archived_job_pkey, archived_job_group, run_group_pkey, run_group_parent, job_name_job
-- The arrays and the two sort columns keep the planner off the primary key, as in count_group_members.
-- Jobs and groups have separate ID sequences, so members are ordered by creation time, then jobs before groups, then by
-- ID.
-- A chain's result is that of its last member, and only once the chain has completed.
with recursive edge as materialized (
    select id, depends_on_job_id, depends_on_group_id, satisfied and failed_at is null and reason is null as is_met
    from pgbroker.job_dependency
    where job_id = %(id)s::bigint
    union all
    select 0, null, %(group_id)s::bigint, false
    where %(group_id)s::bigint is not null
),
nested (edge_id, id, is_chain, state, completed_count, place, level) as (
    select edge.id, top.id, top.is_chain, top.state, top.completed_count, array[]::bigint[], 1
    from edge
    cross join lateral (
        select id, is_chain, state, completed_count
        from pgbroker.run_group
        where run_group.id = edge.depends_on_group_id
        offset 0
    ) as top
    union all
    select
        nested.edge_id, inner_group.id, inner_group.is_chain, inner_group.state, inner_group.completed_count,
        nested.place || array[(extract(epoch from inner_group.created_at) * 1000000)::bigint, 1, inner_group.id],
        nested.level + 1
    from nested
    cross join lateral (
        select id, is_chain, state, completed_count, created_at
        from pgbroker.run_group
        where run_group.parent_id is not null
          and run_group.parent_id = any (array[nested.id])
        order by run_group.parent_id, run_group.id
        limit %(most)s::bigint
    ) as inner_group
    where nested.level < 100
      and (
          not nested.is_chain
          or nested.state = {{ group.completed }}
          and inner_group.id = (
              select max(last.id)
              from (
                  select id
                  from pgbroker.run_group as other
                  where other.parent_id is not null
                    and other.parent_id = any (array[nested.id])
                  order by other.parent_id desc, other.id desc
                  limit 1
              ) as last
          )
          -- The last step may be a job.
          and not exists (
              select
              from (
                  select created_at
                  from pgbroker.archived_job
                  where run_group_id is not null
                    and run_group_id = any (array[nested.id])
                  order by run_group_id desc, id desc
                  limit 1
              ) as last
              where last.created_at > inner_group.created_at
          )
      )
),
-- This limit loses no results: it only cuts off rows when there are more than the caller accepts.
few as materialized (
    select edge_id, id, is_chain, state, completed_count, place
    from nested
    limit %(most)s::bigint
),
parent as materialized (
    select edge.id as edge_id, null::bigint as group_id, array[]::bigint[] as place, done.id, done.result, done.reason
    from edge
    cross join lateral (
        select id, result, reason
        from pgbroker.archived_job
        where id = edge.depends_on_job_id and state = {{ job.completed }}
        offset 0
    ) as done
    union all
    select
        few.edge_id,
        few.id,
        few.place || array[(extract(epoch from member.created_at) * 1000000)::bigint, 0, member.id],
        member.id, member.result, member.reason
    from few
    cross join lateral (
        select id, created_at, result, reason
        from pgbroker.archived_job
        where run_group_id is not null
          and run_group_id = any (array[few.id])
          and state = {{ job.completed }}
        order by run_group_id, id
        limit %(most)s::bigint
    ) as member
    where not few.is_chain
    union all
    select few.edge_id, few.id, few.place, member.id, member.result, member.reason
    from few
    cross join lateral (
        select id, created_at, result, reason
        from pgbroker.archived_job
        where run_group_id is not null
          and run_group_id = any (array[few.id])
        order by run_group_id desc, id desc
        limit 1
    ) as member
    where few.is_chain
      and few.state = {{ group.completed }}
      -- The last step may be a group.
      and not exists (
          select
          from (
              select created_at
              from pgbroker.run_group
              where run_group.parent_id is not null
                and run_group.parent_id = any (array[few.id])
              order by run_group.parent_id desc, run_group.id desc
              limit 1
          ) as last
          where last.created_at > member.created_at
      )
    limit %(most)s::bigint
),
-- Retention deletes old results even if a job hasn't read them yet.
gone as (
    select edge.id as edge_id, array[]::bigint[] as place, edge.depends_on_job_id as id, 'job' as what
    from edge
    where edge.is_met
      and edge.depends_on_job_id is not null
      and not exists (select from parent where parent.id = edge.depends_on_job_id)
      and not exists (select from pgbroker.job where job.id = edge.depends_on_job_id
        offset 0
    )
      and not exists (select from pgbroker.archived_job where archived_job.id = edge.depends_on_job_id
        offset 0
    )
    union all
    select few.edge_id, few.place, few.id, 'run group'
    from few
    where case
        -- Only a chain's last step has the result, and it finished last.
        when few.is_chain then few.state = {{ group.completed }} and few.completed_count > 0 and not exists (
            select
            from pgbroker.archived_job
            where run_group_id is not null and run_group_id = any (array[few.id])
        ) and not exists (
            select
            from pgbroker.run_group
            where run_group.parent_id is not null and run_group.parent_id = any (array[few.id])
        )
        else few.completed_count > (select count(*) from parent where parent.group_id = few.id) + (
            select count(*)
            from pgbroker.run_group
            where run_group.parent_id is not null
              and run_group.parent_id = any (array[few.id])
              and run_group.state = {{ group.completed }}
        )
    end
)
select
    id,
    (select name from pgbroker.job_name where job_id = parent.id order by run_group_id limit 1),
    result::text,
    case when result is null then reason end,
    gone
from (
    select edge_id, place, id, result, reason, null as gone from parent
    union all
    select edge_id, place, id, null, null, what from gone
) as parent
order by edge_id, place, id
