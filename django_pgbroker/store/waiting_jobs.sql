-- The SQL for waiting_jobs.py: promote scheduled jobs when they are due, and archive jobs that expire before they
-- start.


-- name: promote_jobs
-- purpose: make the due scheduled jobs of one queue pending, limiting retries while new jobs wait, and find the next
--          due time
-- params:  queue_id bigint, batch bigint, floor float8 (epoch of the lowest available_at to scan), retry_share float8
--          (0 to 1: the share of the batch that can be retries while enough new jobs wait), claim_floor float8 (epoch
--          of the lowest claim_order to scan for new jobs)
-- returns: the number promoted, the seconds until the next scheduled job is due (or null), the epoch of the latest
--          available_at among the due jobs (or null), the number of retries postponed
-- moves:   scheduled -> pending
-- locks:   job rows by available_at, skipping locked rows
-- index:   job_due
-- A retry is a job that has had an attempt. Retries beyond the budget are postponed by up to 15 seconds, which clears
-- them from the head of the index and spreads them out. Those within it then queue behind the new jobs that are already
-- waiting.
with due as materialized (
    select id, available_at, attempt > 0 as is_retry
    from pgbroker.job
    where queue_id = %(queue_id)s::bigint
      and state = {{ job.scheduled }}
      and available_at >= to_timestamp(%(floor)s::float8)
      and available_at <= pgbroker.clock()
    order by available_at, id
    limit %(batch)s::bigint
    for no key update skip locked
),
budget as materialized (
    select case
        when %(retry_share)s::float8 >= 1 or not exists (select from due where is_retry) then %(batch)s::bigint
        else greatest(
            floor(%(retry_share)s::float8 * %(batch)s::bigint + random())::bigint,
            %(batch)s::bigint - (select count(*) from due where not is_retry) - (
                select count(*)
                from (
                    select attempt
                    from pgbroker.job
                    where queue_id = %(queue_id)s::bigint and state = {{ job.pending }}
                      and claim_order >= to_timestamp(%(claim_floor)s::float8)
                    order by claim_order, id
                    limit 2 * %(batch)s::bigint + 20
                ) as head
                where attempt = 0
            )
        )
    end as retries
),
ranked as materialized (
    select
        id,
        available_at,
        not is_retry or row_number() over (partition by is_retry order by available_at, id) <= (select retries from budget)
            as is_granted
    from due
),
promoted as (
    update pgbroker.job as job
    set state = {{ job.pending }},
        claim_order = case
            when attempt = 0 or (select retries from budget) >= (select count(*) from due where is_retry) then claim_order
            else {{ job_order(pgbroker.clock(), priority, job.queue_id) }}
        end
    where id = any (array(select id from ranked where is_granted))
    returning id
),
put_off as (
    update pgbroker.job
    set available_at = pgbroker.clock() + (1 + random() * 14) * interval '1 second'
    where id = any (array(select id from ranked where not is_granted))
    returning id
)
select
    (select count(*) from promoted),
    (
        select extract(epoch from available_at - pgbroker.clock())::float8
        from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.scheduled }} and available_at > pgbroker.clock()
        order by available_at
        limit 1
    ),
    (select extract(epoch from max(available_at))::float8 from due),
    (select count(*) from put_off)
where {{ note_pending_jobs(array(select id from promoted)) }};


-- name: find_due_queues
-- purpose: list the queues that have scheduled jobs that are due
-- returns: id, name
-- index:   job_due
select queue.id, queue.name
from pgbroker.queue as queue
cross join lateral (
    select 1
    from pgbroker.job
    where queue_id = queue.id and state = {{ job.scheduled }} and available_at <= (select pgbroker.clock())
    limit 1
) as due
order by queue.id;


-- name: expire_jobs
-- purpose: archive the jobs that expired before a worker claimed them
-- params:  batch bigint
-- returns: id
-- moves:   pending | scheduled | blocked | parked -> expired
-- locks:   job rows, oldest expiry first, skipping rows locked by a claim, a promotion or a new dependency
-- index:   job_expiring
with target as materialized (
    select
        {{ kept_job_columns }}, attempt, deaths, interruptions, is_tracked, null::bigint as culprit_id,
        case when attempt = 0 then 'not started before it expired' else 'not retried before it expired' end as reason
    from pgbroker.job
    where state <> {{ job.running }} and expires_at < 'infinity' and expires_at <= (select pgbroker.clock())
    order by expires_at, id
    limit %(batch)s::bigint
    for update skip locked
),
{{ archive_jobs({{ job.expired }}) }},
told as (
    insert into pgbroker.parent_ending (job_id)
    select id from target
)
select id from target;
