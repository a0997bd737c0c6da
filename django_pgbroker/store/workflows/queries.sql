-- The SQL for queries.py: read run groups, their members, the edges between jobs and the results of parents.


-- name: find_run_groups
-- purpose: find a run group by its id or by its name
-- params:  id bigint (or null), name text (or null), tenant text (null: any)
-- returns: id, name, tenant (its name), state, whether it is sealed, whether it is cancelled
-- index:   run_group_pkey, run_group_name_key
select
    id, name, (select tenant.name from pgbroker.tenant where tenant.id = tenant_id) as tenant, state,
    sealed_at is not null, cancelled_at is not null
from pgbroker.run_group
where id = any ((
    select array(select %(id)s::bigint)
    || array(
        select run_group.id
        from pgbroker.tenant
        cross join lateral (
            select id
            from pgbroker.run_group
            where run_group.tenant_id = tenant.id and run_group.name = %(name)s::text
            -- Without this, the subquery becomes a join, which may scan the index of names for each tenant.
            offset 0
        ) as run_group
    )
)::bigint[])
  and (
      %(tenant)s::text is null
      or tenant_id = (select tenant.id from pgbroker.tenant where tenant.name = %(tenant)s::text)
  )
order by id;


-- name: count_group_members
-- purpose: read the counters of run groups together with their pending deltas, in one snapshot
-- params:  ids bigint[], most bigint (deltas scanned per group)
-- returns: id, members, completed, failed, cancelled, expired, culprit_id (or null), whether all deltas were scanned
-- index:   run_group_pkey, run_group_delta_group
-- The array and the two sort columns select the index. For "run_group_id = x order by id", the planner scans the
-- primary key if it expects the group to be a large part of the table.
select
    run_group.id,
    member_count + coalesce(delta.members, 0)::bigint,
    completed_count + coalesce(delta.completed, 0)::bigint,
    failed_count + coalesce(delta.failed, 0)::bigint,
    cancelled_count + coalesce(delta.cancelled, 0)::bigint,
    expired_count + coalesce(delta.expired, 0)::bigint,
    coalesce(run_group.culprit_id, delta.culprit_id),
    delta.looked_at <= %(most)s::bigint
from pgbroker.run_group
cross join lateral (
    select sum(members) as members, sum(completed) as completed, sum(failed) as failed, sum(cancelled) as cancelled,
           sum(expired) as expired, min(culprit_id) as culprit_id, coalesce(sum(1), 0) as looked_at
    from (
        select members, completed, failed, cancelled, expired, culprit_id
        from pgbroker.run_group_delta
        where run_group_id = any (array[run_group.id])
        order by run_group_id, id
        limit %(most)s::bigint + 1
    ) as few
) as delta
where run_group.id = any (%(ids)s::bigint[]);


-- name: count_group_jobs
-- purpose: count the jobs of run groups and of their nested groups, from their counters and deltas, in one snapshot
-- params:  ids bigint[], groups bigint (nested groups read per group; null for no limit), most bigint (deltas scanned
--          per level, besides two for each of its groups)
-- returns: id, jobs, completed, failed, cancelled, expired, culprit_id (or null), whether all deltas were scanned, the
--          group's own members, whether all groups are sealed, whether a level was left out
-- index:   run_group_pkey, run_group_parent, run_group_delta_group
-- Each row of "level" sums up all groups at one depth. A nested group is also a member of its parent, and its state
-- changes in the same statement that adds the parent's delta, so subtracting that member leaves only the jobs.
-- The groups of a level that exceeds the limit remain one member each.
-- The two sort columns keep the planner off the primary key, as in count_group_members.
with recursive level as (
    select
        id as top_id, 0 as depth, array[id] as ids, 0::bigint as groups, false as is_left_out, member_count as members,
        completed_count as completed, failed_count as failed, cancelled_count as cancelled, expired_count as expired,
        culprit_id, sealed_at is not null as is_sealed
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
    union all
    select
        level.top_id, level.depth + 1, below.ids, level.groups + below.groups,
        coalesce(level.groups + below.groups > %(groups)s::bigint, false), below.members, below.completed, below.failed,
        below.cancelled, below.expired, below.culprit_id, below.is_sealed
    from level
    cross join lateral (
        select
            array_agg(id) as ids, count(*) as groups, sum(member_count - 1)::bigint as members,
            sum(completed_count - (state = {{ group.completed }})::int)::bigint as completed,
            sum(failed_count - (state = {{ group.failed }})::int)::bigint as failed,
            sum(cancelled_count)::bigint as cancelled, sum(expired_count)::bigint as expired,
            min(culprit_id) as culprit_id, bool_and(sealed_at is not null) as is_sealed
        from (
            select id, state, sealed_at, culprit_id, member_count, completed_count, failed_count, cancelled_count, expired_count
            from pgbroker.run_group
            where parent_id is not null and parent_id = any (level.ids)
            order by parent_id, id
            limit coalesce(%(groups)s::bigint - level.groups + 1, 1::bigint << 40)
        ) as nested
    ) as below
    where not level.is_left_out and below.groups > 0
),
counted as (
    select
        top_id, depth, is_sealed,
        level.members + coalesce(delta.members, 0) as members, level.completed + coalesce(delta.completed, 0) as completed,
        level.failed + coalesce(delta.failed, 0) as failed, level.cancelled + coalesce(delta.cancelled, 0) as cancelled,
        level.expired + coalesce(delta.expired, 0) as expired, coalesce(level.culprit_id, delta.culprit_id) as culprit_id,
        delta.looked_at <= %(most)s::bigint + 2 * (cardinality(level.ids) - 1) as is_exact
    from level
    cross join lateral (
        select sum(members) as members, sum(completed) as completed, sum(failed) as failed, sum(cancelled) as cancelled,
               sum(expired) as expired, min(culprit_id) as culprit_id, count(*) as looked_at
        from (
            select members, completed, failed, cancelled, expired, culprit_id
            from pgbroker.run_group_delta
            where run_group_id = any (level.ids)
            order by run_group_id, id
            limit %(most)s::bigint + 2 * (cardinality(level.ids) - 1) + 1
        ) as few
    ) as delta
    where not is_left_out
)
select
    top_id, greatest(sum(members), 0)::bigint, greatest(sum(completed), 0)::bigint, greatest(sum(failed), 0)::bigint,
    sum(cancelled)::bigint, sum(expired)::bigint, (array_agg(culprit_id order by culprit_id is null, depth))[1],
    bool_and(is_exact), (min(members) filter (where depth = 0))::bigint, bool_and(is_sealed),
    top_id = any (array(select top_id from level where is_left_out))
from counted
group by top_id;


-- name: count_open_members
-- purpose: count a run group's unfinished jobs by state, among a bounded number of them
-- params:  group_id bigint, most bigint (jobs scanned)
-- returns: state, count
-- index:   job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
select state, count(*)
from (
    select state
    from pgbroker.job
    where run_group_id is not null
      and run_group_id = any (array[%(group_id)s::bigint])
    order by run_group_id, id
    limit %(most)s::bigint
) as few
group by state
order by state;


-- name: find_first_members
-- purpose: find the first live and finished members of a run group, for a graph
-- params:  group_id bigint, most bigint
-- returns: id, ascending
-- index:   job_group, archived_job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
select id
from (
    (
        select id
        from pgbroker.job
        where run_group_id is not null
          and run_group_id = any (array[%(group_id)s::bigint])
        order by run_group_id, id
        limit %(most)s::bigint
    )
    union all
    (
        select id
        from pgbroker.archived_job
        where run_group_id is not null
          and run_group_id = any (array[%(group_id)s::bigint])
        order by run_group_id, id
        limit %(most)s::bigint
    )
) as member
order by id
limit %(most)s::bigint;


-- name: sample_members
-- purpose: read the first, last and dead members of run groups, for the admin's dependency graph
-- params:  group_ids bigint[], per_end bigint (rows from each end of a group in each table), most bigint (in total)
-- returns: id, state, job_type (its name), name (in its group, else its key, or null), run_group_id
-- index:   job_group, archived_job_group, archived_job_dead_group, job_name_job
-- The array and the two sort columns keep the planner off the primary key, as in find_first_members. A plain
-- UNION would bring it back, because it prefers input that is sorted by ID.
select
    member.id,
    member.state,
    (select name from pgbroker.job_type where job_type.id = member.job_type_id),
    (select name from pgbroker.job_name where job_name.job_id = member.id order by run_group_id is null limit 1),
    wanted.id
from unnest(%(group_ids)s::bigint[]) as wanted (id)
cross join lateral (
    select distinct id, state, job_type_id
    from (
        (
            select id, state, job_type_id
            from pgbroker.job
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id, id
            limit %(per_end)s::bigint
        )
        union all
        (
            select id, state, job_type_id
            from pgbroker.job
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id desc, id desc
            limit %(per_end)s::bigint
        )
        union all
        (
            select id, state, job_type_id
            from pgbroker.archived_job
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id, id
            limit %(per_end)s::bigint
        )
        union all
        (
            select id, state, job_type_id
            from pgbroker.archived_job
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id desc, id desc
            limit %(per_end)s::bigint
        )
        union all
        (
            select id, state, job_type_id
            from pgbroker.archived_job_dead
            where run_group_id is not null and run_group_id = any (array[wanted.id])
            order by run_group_id, id
            limit %(per_end)s::bigint
        )
    ) as ends
) as member
limit %(most)s::bigint;


-- name: find_nested_groups
-- purpose: find a run group and its nested groups at any depth
-- params:  group_id bigint, most bigint
-- returns: id, ascending
-- index:   run_group_parent
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
with recursive nested as (
    select %(group_id)s::bigint as id
    union
    select run_group.id
    from nested
    cross join lateral (
        select id
        from pgbroker.run_group
        where run_group.parent_id is not null
          and run_group.parent_id = any (array[nested.id])
        order by run_group.parent_id, run_group.id
        limit %(most)s::bigint
    ) as run_group
),
few as (
    select id from nested limit %(most)s::bigint
)
select id from few order by id;


-- name: find_live_members
-- purpose: list the unfinished jobs of a run group and its nested groups
-- params:  group_id bigint
-- returns: the IDs of the running jobs, and those of the others, both ascending
-- index:   run_group_parent, job_group
-- With one snapshot, a job that adds members and completes is either listed itself, or they are.
-- The arrays and the two sort columns keep the planner off the primary keys, as in count_group_members.
with recursive nested as (
    select %(group_id)s::bigint as id
    union all
    select run_group.id
    from nested
    cross join lateral (
        select id
        from pgbroker.run_group
        where run_group.parent_id is not null and run_group.parent_id = any (array[nested.id])
        order by run_group.parent_id, run_group.id
    ) as run_group
)
select
    coalesce(array_agg(member.id order by member.id) filter (where state = {{ job.running }}), '{}'),
    coalesce(array_agg(member.id order by member.id) filter (where state <> {{ job.running }}), '{}')
from nested
cross join lateral (
    select id, state
    from pgbroker.job
    where run_group_id is not null and run_group_id = any (array[nested.id])
    order by run_group_id, id
) as member;


-- name: find_nested_members
-- purpose: find some unfinished jobs and dead letters in the groups that are nested in a run group, at any depth
-- params:  group_id bigint, groups bigint (searched, newest first at each depth), open, dead bigint (jobs to find)
-- returns: the IDs of the unfinished jobs, and those of the dead letters
-- index:   run_group_parent, job_group, archived_job_dead_group
-- The arrays and the two sort columns keep the planner off the primary keys, as in count_group_members.
with recursive nested as (
    select %(group_id)s::bigint as id
    union all
    select run_group.id
    from nested
    cross join lateral (
        select id
        from pgbroker.run_group
        where run_group.parent_id is not null and run_group.parent_id = any (array[nested.id])
        order by run_group.parent_id desc, run_group.id desc
        limit %(groups)s::bigint
    ) as run_group
),
few as materialized (
    select id from nested where id <> %(group_id)s::bigint limit %(groups)s::bigint
)
select
    array(
        select member.id from few cross join lateral (
            select id from pgbroker.job
            where run_group_id is not null and run_group_id = any (array[few.id])
            order by run_group_id desc, id desc limit %(open)s::bigint
        ) as member
        limit %(open)s::bigint
    ),
    array(
        select member.id from few cross join lateral (
            select id from pgbroker.archived_job
            where state >= {{ job.dead }} and run_group_id is not null and run_group_id = any (array[few.id])
            order by run_group_id desc, id desc limit %(dead)s::bigint
        ) as member
        limit %(dead)s::bigint
    );


-- name: find_failed_members
-- purpose: find the dead, cancelled and expired jobs among the next finished members of run groups, taken in turn
-- params:  group_ids bigint[], after bigint (an id in the first group), rows bigint (scanned), finished_before timestamptz
--          (or null)
-- returns: the last member scanned, as its group's position from 1 and its ID (null: no rows are left); the IDs found in
--          ascending order
-- index:   archived_job_group
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
select
    case when count(*) = %(rows)s::bigint then max(array[position, id]) end,
    coalesce(
        array_agg(id order by id) filter (
            where state in ({{ job.cancelled }}, {{ job.expired }}, {{ job.dead }})
              and (%(finished_before)s::timestamptz is null or finished_at < %(finished_before)s::timestamptz)
        ),
        '{}'
    )
from (
    select position, member.*
    from unnest(%(group_ids)s::bigint[]) with ordinality as wanted (id, position)
    cross join lateral (
        select id, state, finished_at
        from pgbroker.archived_job
        where run_group_id is not null
          and run_group_id = any (array[wanted.id])
          and id > case when position = 1 then %(after)s::bigint else 0 end
        order by run_group_id, id
        limit %(rows)s::bigint
    ) as member
    limit %(rows)s::bigint
) as few;


-- name: read_edges
-- purpose: read a bounded number of edges from and to jobs, and to run groups
-- params:  ids bigint[] (jobs), group_ids bigint[], most bigint (edges of each job or group, in each direction),
--          total bigint (edges of all of them, in each direction; null for no limit)
-- returns: id, job_id, depends_on_job_id, depends_on_group_id, signal, wanted, is_deferred, callback, satisfied,
--          on_failure, failed_at, reason, deadline_at, sent_at (of its signal, when that was sent), deadline_seconds
-- index:   job_dependency_child, job_dependency_parent, job_dependency_group, signal_name_key
-- The arrays and the sort columns select the indexes. One job can have most of the edges, so the planner would
-- otherwise scan another index or the table.
select
    id, job_id, depends_on_job_id, depends_on_group_id, signal, wanted, is_deferred, callback, satisfied, on_failure,
    failed_at, reason, deadline_at, (
        select sent_at
        from pgbroker.signal
        where signal.tenant_id = job_dependency.tenant_id and signal.name = job_dependency.signal
    ) as sent_at, deadline_seconds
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
order by id;


-- name: describe_jobs
-- purpose: read the states and names of live or finished jobs
-- params:  ids bigint[]
-- returns: id, state, job_type (name), name (within its group, or null), key (or null), run_group_id (or null); no row
--          for a job that doesn't exist
-- index:   job_pkey, archived_job_pkey, job_name_job
select
    wanted.id,
    coalesce(live.state, archived.state),
    (select job_type.name from pgbroker.job_type where job_type.id = coalesce(live.job_type_id, archived.job_type_id)),
    (
        select job_name.name
        from pgbroker.job_name
        where job_name.job_id = wanted.id and job_name.run_group_id is not null
        limit 1
    ),
    (
        select job_name.name
        from pgbroker.job_name
        where job_name.job_id = wanted.id and job_name.run_group_id is null
        limit 1
    ),
    coalesce(live.run_group_id, archived.run_group_id)
from unnest(%(ids)s::bigint[]) as wanted (id)
left join lateral (
    select state, job_type_id, run_group_id
    from pgbroker.job
    where job.id = wanted.id
    offset 0
) as live on true
left join lateral (
    select state, job_type_id, run_group_id
    from pgbroker.archived_job
    where archived_job.id = wanted.id and live.state is null
    limit 1
) as archived on true
where coalesce(live.state, archived.state) is not null;


-- name: describe_groups
-- purpose: read the names, states and parent groups of run groups
-- params:  ids bigint[]
-- returns: id, name, state, parent_id, whether it is cancelled
-- index:   run_group_pkey
select id, name, state, parent_id, cancelled_at is not null
from pgbroker.run_group
where id = any (%(ids)s::bigint[])
order by id;


-- name: find_parent_results
-- purpose: read the results of a job's completed parents or of a run group's members, including nested groups
-- params:  id bigint (of the job, or null), group_id bigint (or null), most bigint (one more than the caller accepts)
-- returns: parent ID, name (in its group, else its key, or null), result (JSON text, or null), reason, gone (null, or
--          "job" or "run group" if that parent completed but retention deleted its result); in the order of the edges,
--          and within a group in creation order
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
nested (edge_id, id, is_chain, state, completed_count, place) as (
    select edge.id, top.id, top.is_chain, top.state, top.completed_count, array[]::bigint[]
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
        nested.place || array[(extract(epoch from inner_group.created_at) * 1000000)::bigint, 1, inner_group.id]
    from nested
    cross join lateral (
        select id, is_chain, state, completed_count, created_at
        from pgbroker.run_group
        where run_group.parent_id is not null
          and run_group.parent_id = any (array[nested.id])
        order by run_group.parent_id, run_group.id
        limit %(most)s::bigint
    ) as inner_group
    where (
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
order by edge_id, place, id;
