-- purpose: read the next blocked jobs, and whether each one's count of unmet edges is correct
-- params:  after bigint (the ID to start after), batch bigint
-- returns: id, is_right
-- moves:
-- locks:
-- index:   job_blocked, job_dependency_child
select
    window_of.id,
    window_of.unmet = (
        select count(*)
        from pgbroker.job_dependency
        where job_dependency.job_id = window_of.id and not satisfied
    )
from (
    select id, unmet
    from pgbroker.job
    where state = {{ job.blocked }} and id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
) as window_of
