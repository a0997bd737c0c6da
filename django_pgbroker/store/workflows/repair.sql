-- The SQL for repair.py: find and repair blocked jobs and run groups that older code or a lost write left waiting.


-- name: find_blocked_window
-- purpose: read the next blocked jobs, and whether each one's count of unmet edges is correct
-- params:  after bigint (the ID to start after), batch bigint
-- returns: id, whether the count is correct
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
) as window_of;


-- name: find_stalled_groups
-- purpose: find sealed groups that haven't finished although all their members have
-- params:  after bigint (the ID to start after), batch bigint (groups that are read)
-- returns: id, is_stalled
-- index:   run_group_pkey
-- A group that has deltas isn't stalled, because aggregating them updates its state.
select
    id,
    sealed_at is not null
    and ended_at is null
    and member_count = completed_count + failed_count + cancelled_count + expired_count
    and not exists (
        select
        from pgbroker.run_group_delta
        where run_group_id = run_group.id
        offset 0
    )
from pgbroker.run_group
where id > %(after)s::bigint
order by id
limit %(batch)s::bigint;


-- name: recount_blocked_jobs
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
from counted;
