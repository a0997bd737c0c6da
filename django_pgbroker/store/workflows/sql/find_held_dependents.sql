-- purpose: find the first jobs that a failed dependency holds until an operator acts
-- params:  batch bigint
-- returns: job_id, reason, is_live (false: it has finished since it was held)
-- moves:
-- locks:   none
-- index:   job_blocked, job_dependency_held
-- Edges outlive their jobs, so this alternates between the next blocked job and the next held edge. A run of jobs that
-- are only waiting, or of edges whose jobs were cancelled, costs one step.
with recursive step (job_id, reason) as (
    select 0::bigint, null::text
    union all
    select edge.job_id, edge.reason
    from step
    cross join lateral (
        select job_id, reason
        from pgbroker.job_dependency
        where on_failure = {{ on_failure.hold }}
          and not satisfied
          and failed_at is not null
          and job_id >= (select id from pgbroker.job where state = {{ job.blocked }} and job.id > step.job_id order by id limit 1)
        order by job_id, id
        limit 1
    ) as edge
)
select job_id, reason, exists (
    select from pgbroker.job where job.id = step.job_id
    offset 0
)
from step
where job_id > 0
limit %(batch)s::bigint
