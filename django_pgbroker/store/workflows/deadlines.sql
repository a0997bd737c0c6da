-- The SQL for deadlines.py: start the relative deadlines of edges.


-- fragment: deadline_phase
-- The same as deadline_phase() in deadlines.py. $1: a row of job_dependency
case when $1.deadline_seconds is null then 0 when $1.signal is null then 1 else 2 end


-- fragment: waits_for_earlier_phase
-- Whether the job of the row "edge" has an unmet edge that comes before it. A held edge is unmet.
exists (
    select
    from pgbroker.job_dependency as other
    where other.job_id = edge.job_id
      and not other.satisfied
      and {{ deadline_phase(other) }} < {{ deadline_phase(edge) }}
    offset 0
)


-- name: find_unstarted_deadlines
-- purpose: read the next edges whose relative deadline hasn't started
-- params:  after bigint (the ID to start after), batch bigint
-- returns: id, whether start_deadlines would change it
-- index:   job_dependency_unstarted, job_dependency_child, job_pkey
select id, not exists (select from pgbroker.job where job.id = edge.job_id offset 0) or not {{ waits_for_earlier_phase }}
from pgbroker.job_dependency as edge
where id > %(after)s::bigint
  and deadline_seconds is not null and deadline_at is null and not satisfied and reason is null
order by id
limit %(batch)s::bigint;


-- name: start_deadlines
-- purpose: start the relative deadlines that are due, and close the edges of finished jobs so that they aren't found again
-- params:  ids bigint[], reason text
-- returns: id
-- locks:   the edges, which the caller has locked
-- index:   job_dependency_pkey, job_dependency_child, job_pkey
-- A redrive reopens a closed edge, whose deadline is still unstarted. An edge to a job or a group only gets the reason,
-- because with failed_at, its parent's completion would restore the job.
with edge as materialized (
    select
        id, job_id, signal, deadline_seconds, deadline_at is null and not satisfied and reason is null as is_unstarted,
        exists (select from pgbroker.job where job.id = job_dependency.job_id offset 0) as is_live
    from pgbroker.job_dependency
    where id = any (%(ids)s::bigint[])
),
started as (
    update pgbroker.job_dependency
    set deadline_at = pgbroker.clock() + make_interval(secs => deadline_seconds)
    where id = any (array(select id from edge where is_unstarted and is_live and not {{ waits_for_earlier_phase }}))
    returning id
),
closed as (
    update pgbroker.job_dependency
    set reason = %(reason)s::text,
        failed_at = case when num_nonnulls(signal, wanted) = 1 then pgbroker.clock() end
    where id = any (array(select id from edge where is_unstarted and not is_live))
    returning id
)
select id from started
union all
select id from closed;
