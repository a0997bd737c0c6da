-- purpose: list the waits among the jobs that could be deadlocked through a sequence
-- params:  batch bigint (blocked jobs that are read, and jobs behind them)
-- returns: the waiting and the awaited ID, a pair per row; the ID of a run group is negated
-- moves:
-- locks:   none
-- index:   job_blocked, job_sequence, job_dependency_child, run_group_pkey
-- Dependencies alone can't form a cycle, so a deadlock includes a blocked job that is first in its sequence.
with recursive blocked as materialized (
    select id, sequence_id, run_group_id from pgbroker.job where state = {{ job.blocked }} order by id limit %(batch)s::bigint
),
heads as materialized (
    select id, sequence_id from blocked where sequence_id is not null and id = {{ sequence_head(blocked.sequence_id) }}
),
behind as materialized (
    select later.*, heads.id as head_id
    from heads
    cross join lateral (
        select id, run_group_id
        from pgbroker.job
        where job.sequence_id between heads.sequence_id and heads.sequence_id and job.id > heads.id
        order by job.sequence_id, job.id
        limit %(batch)s::bigint
    ) as later
    limit %(batch)s::bigint
),
members (run_group_id, id) as (
    select run_group_id, id from blocked where run_group_id is not null and exists (select from behind)
    union
    select run_group_id, id from behind where run_group_id is not null
    union
    select parent_id, -members.run_group_id
    from members
    cross join lateral (select parent_id from pgbroker.run_group where id = members.run_group_id offset 0) as nested
    where parent_id is not null
)
select id, head_id from behind
union all
select -run_group_id, id from members
union all
select blocked.id, edge.awaited
from blocked
cross join lateral (
    select coalesce(depends_on_job_id, -depends_on_group_id) as awaited
    from pgbroker.job_dependency
    where job_id = blocked.id and not satisfied
    offset 0
) as edge
where edge.awaited is not null and exists (select from behind)
