-- The SQL for plans.py: insert a workflow, and find what a running member has added to its run group.


-- name: insert_workflow
-- purpose: insert run groups, jobs, the edges between them and deltas, through pgbroker.insert_workflow_v1
-- params:  tenant text; groups json, edges json, deltas json (arrays of objects, or null); specs jsonb;
--          by position: spec_numbers int[], group_refs bigint[], offsets int[], arguments jsonb, headers jsonb
-- returns: the IDs of the groups, then those of the jobs; null, and nothing is inserted, when a name does not exist
-- moves:   -> pending | scheduled | blocked
-- locks:   only the new rows; waits for a transaction that is inserting the same group name
-- The function's signature gives the parameters their types, which is cheaper than ten casts.
select pgbroker.insert_workflow_v1(%(tenant)s, %(groups)s, %(specs)s, %(spec_numbers)s, %(group_refs)s, %(offsets)s, %(arguments)s, %(headers)s, %(edges)s, %(deltas)s);


-- name: lock_member
-- purpose: keep a running job from finishing, and find the run group that it adds to: the nearest that is not a chain
-- params:  id bigint, token bigint
-- returns: whether its cancellation is requested, and the group's id and name; no row if the claim has ended
-- locks:   KEY SHARE on the job row until the caller's transaction ends, as in record_step
-- index:   job_pkey, run_group_pkey
with recursive held as materialized (
    select run_group_id, cancel_requested_at is not null as is_cancelled
    from pgbroker.job
    where id = %(id)s::bigint and state = {{ job.running }} and lease_token = %(token)s::bigint
    for key share
),
around as (
    select null::bigint as id, null::text as name, true as is_chain, run_group_id as parent_id
    from held
    union all
    select next.*
    from around
    cross join lateral (
        select id, name, is_chain, parent_id from pgbroker.run_group where run_group.id = around.parent_id offset 0
    ) as next
    where around.is_chain
)
select is_cancelled, id, name
from held
join around on not is_chain;


-- name: find_additions
-- purpose: count the steps that a job has added, by their hashes, except those that retention has deleted
-- params:  id bigint
-- returns: hash, count
-- index:   job_dependency_parent
select replace(addition::text, '-', ''), count(*)
from pgbroker.job_dependency as edge
where depends_on_job_id = %(id)s::bigint
  and depends_on_job_id is not null
  and addition is not null
  and {{ job_exists(edge.job_id) }}
group by addition;
