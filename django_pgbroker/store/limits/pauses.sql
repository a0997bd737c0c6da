-- The SQL for pauses.py.


-- name: pause_limit_keys
-- purpose: pause the keys of running jobs whose limits have pause_on_retry_after
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[] (fencing tokens), seconds float8[]
-- locks:   rows of limit_key by id, waited for, so this needs a transaction of its own
-- index:   job_running, limit_key_pkey
-- The key of a rate limit can have been deleted while the job ran. A timer that is too early is moved when it is due.
with failed as materialized (
    select array_agg(id order by id) as ids, array_agg(job_type_id order by id) as type_ids
    from pgbroker.job
    where {{ is_claim_held }} and job_type_id in (select job_type_id from pgbroker.limit_job_type where pauses_on_retry_after)
)
insert into pgbroker.limit_key (id, limit_id, tenant_id, key, paused_until)
select
    key_id, limit_id, tenant_id, left(key, 200),
    pgbroker.clock() + make_interval(secs => max((%(seconds)s::float8[])[width_bucket(job_id, %(ids)s::bigint[])]))
from ({{ job_keys((select ids from failed)) }} offset 0) as needed
where (limit_id, (select type_ids from failed)[position]) in (
    select limit_id, job_type_id from pgbroker.limit_job_type where pauses_on_retry_after
)
group by 1, 2, 3, 4
order by key_id
on conflict (id) do update set paused_until = greatest(limit_key.paused_until, excluded.paused_until);


-- name: end_pauses
-- purpose: end the pauses of limits now, and make the timers due that wake their jobs
-- params:  ids bigint[]
-- returns: for each key that was paused, the name of the queue that waits for its timer, or null
-- locks:   the paused rows of limit_key by id, waited for
-- index:   limit_key_limit, limit_key_pkey
update pgbroker.limit_key
set paused_until = pgbroker.clock(), wake_at = case when wake_at is not null then pgbroker.clock() end
where id = any (array(
    select id
    from pgbroker.limit_key
    where limit_id = any (%(ids)s::bigint[]) and paused_until > pgbroker.clock()
    order by id
    for no key update
))
returning (select name from pgbroker.queue where queue.id = wake_queue_id);


-- name: find_pausing_limits
-- purpose: list the limits that have pause_on_retry_after
-- returns: id
select distinct limit_id from pgbroker.limit_job_type where pauses_on_retry_after;
