-- purpose: make as many parked jobs pending as the held keys have room for, and set the time of each key's next token
-- params:
-- returns: the name of each queue whose workers should poll, how many of its jobs were woken, and their IDs if the only
--          reason to poll is that they are next in their sequences
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows; the transaction holds the keys
-- index:   limit_key_pkey, job_parked
-- A woken job holds nothing. If another job takes the room first, it is parked again and keeps its place.
-- Usage is read only for keys that have parked jobs or a timer, or that are empty, as the key of a queue's limit is.
with held as materialized (
    select *, least(floor(greatest(room, 0) / greatest(next_cost, 0.001)), 1000)::bigint as jobs
    from (
        {{ key_usage(
            limit_key.id = any ({{ passed('pgbroker.held_keys', bigint[]) }})
            and (
                key = '' or wake_at is not null
                or (select id from ({{ parked_jobs(limit_key.id) }} limit 1) as parked) is not null
            )
        ) }}
    ) as usage
),
first_in_line as materialized (
    select parked.id, is_sequence
    from held
    cross join lateral ({{ parked_jobs(held.id) }} limit held.jobs for no key update skip locked) as parked
    where not is_sequence
    union all
    select head.id, is_sequence
    from held
    cross join lateral (select id from pgbroker.job where job.id = head_id and parked_on = held.id for no key update skip locked) as head
    where is_sequence and jobs > 0
),
woken as (
    update pgbroker.job
    set {{ unpark }}
    where id = any (array(select id from first_in_line))
    returning queue_id, case when (select bool_and(is_sequence) from first_in_line) then id end as head_id
),
timers as materialized (
    select
        id, wake_at as old_wake_at, wake_queue_id as old_queue_id,
        pgbroker.clock() + make_interval(secs => least(((jobs + 1) * next_cost - room) / rate + 0.0005, 3600)) as due_at,
        case
            when rate is null then null
            when scope = {{ scope.queue }} then case when jobs = 0 then target_id end
            else (select (array_agg(queue_id))[held.jobs + 1] from ({{ parked_jobs(held.id) }} limit held.jobs + 1) as parked)
        end as queue_id
    from held
    where rate is not null or wake_at is not null
),
-- Every row exists. Unlike an update with a join, this always finds them by their primary key.
saved as (
    insert into pgbroker.limit_key (id, key, wake_at, wake_queue_id)
    select id, '', case when queue_id is not null then greatest(due_at, pgbroker.clock()) end, queue_id
    from timers
    where queue_id is not null or old_wake_at is not null
    on conflict (id) do update set wake_at = excluded.wake_at, wake_queue_id = excluded.wake_queue_id
)
select
    (select name from pgbroker.queue where queue.id = queue_id), sum(jobs)::bigint,
    case when count(head_id) = count(*) then array_agg(head_id) end
from (
    select queue_id, 1 as jobs, head_id from woken
    union all
    select queue_id, 0, null from timers where queue_id <> old_queue_id
    union all
    select target_id, 0, null from held where scope = {{ scope.queue }} and kind = {{ limit.concurrency }} and jobs > 0
) as news
group by queue_id
