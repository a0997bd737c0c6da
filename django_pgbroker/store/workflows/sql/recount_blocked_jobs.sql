-- purpose: recount the unmet edges of blocked jobs, and unblock those that have none
-- params:  ids bigint[]
-- returns: id, queue (name; null unless the job became pending)
-- moves:   blocked -> pending | scheduled
-- locks:   the jobs' rows, which the caller has locked, so a concurrent satisfied edge decrements the count afterwards
-- index:   job_pkey, job_dependency_child
with counted as (
    update pgbroker.job
    set {{ unblock_unless(exists (
            select from pgbroker.job_dependency where job_dependency.job_id = job.id and not satisfied
        )) }},
        unmet = (
            select count(*)
            from pgbroker.job_dependency
            where job_dependency.job_id = job.id and not satisfied
        )
    where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
    returning id, queue_id, state
)
select id, case when state = {{ job.pending }} then (select name from pgbroker.queue where queue.id = counted.queue_id) end
from counted
