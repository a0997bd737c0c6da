-- purpose: subtract satisfied edges from the unmet counts of jobs, and unblock those that reach zero
-- params:  ids bigint[] (sorted, unique), and by the same position: counts int[]
-- returns: the names of the queues that have new pending jobs
-- moves:   blocked -> pending | scheduled
-- locks:   job rows, which the caller has locked
-- index:   job_pkey
with moved as (
    update pgbroker.job
    set unmet = greatest(unmet - (%(counts)s::int[])[width_bucket(id, %(ids)s::bigint[])], 0),
        {{ unblock_unless(unmet - (%(counts)s::int[])[width_bucket(id, %(ids)s::bigint[])] > 0) }}
    where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
    returning queue_id, state
)
select distinct (select name from pgbroker.queue where queue.id = moved.queue_id) from moved where state = {{ job.pending }}
