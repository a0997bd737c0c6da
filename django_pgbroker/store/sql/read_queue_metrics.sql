-- purpose: measure queues now, because the stored samples stop when the workers do
-- params:  names text[] (null: all queues), bound bigint (rows counted per state), head bigint (rows read for the age)
-- returns: the fields of QueueMetrics
-- moves:
-- locks:   none
-- index:   job_claim, job_due, job_running, job_blocked, job_parked, job_pkey, limit_key_pkey
-- Jobs count as pending if a worker would make them pending as soon as it started: scheduled jobs that are due, jobs whose
-- lease has expired, and parked jobs whose key has room for them. A probe counts separately, as one job for its queue.
with recursive stale as materialized (
    select id, name, paused_at, resume_at
    from pgbroker.queue
    where %(names)s::text[] is null or name = any (%(names)s::text[])
),
{{ queue_samples }},
waited_for (id) as (
    select 0::bigint
    union all
    select (
        select parked_on from pgbroker.job where state = {{ job.parked }} and parked_on > waited_for.id order by parked_on limit 1
    )
    from waited_for
    where id is not null
),
keys as materialized (
    {{ key_usage(limit_key.id = any (array(select id from waited_for limit %(head)s::bigint))) }}
),
movable as materialized (
    select stale.id as queue_id, {{ job.scheduled }} as state, due.available_at as since
    from stale
    cross join lateral (
        select available_at
        from pgbroker.job
        where queue_id = stale.id and state = {{ job.scheduled }} and available_at <= (select pgbroker.clock())
        order by available_at
        limit (select %(bound)s::bigint)
    ) as due
    union all
    select queue_id, {{ job.running }}, lease_expires_at
    from (
        select queue_id, lease_expires_at from pgbroker.job where state = {{ job.running }} order by id
        limit (select %(bound)s::bigint)
    ) as running
    where lease_expires_at < (select pgbroker.clock())
    union all
    (
        select parked.queue_id, {{ job.parked }}, greatest(
            (select available_at from pgbroker.job where job.id = parked.id), coalesce(keys.wake_at, keys.used_at)
        )
        from keys
        cross join lateral (
            {{ parked_jobs(keys.id) }}
            limit least(floor(greatest(room, 0) / greatest(next_cost, 0.001)), %(bound)s::bigint)::bigint
        ) as parked
        where not is_sequence or (select parked_on from pgbroker.job where job.id = head_id) = keys.id
        limit %(bound)s::bigint
    )
),
moved as materialized (
    select
        queue_id, count(*) as jobs, min(since) as oldest,
        count(*) filter (where state = {{ job.scheduled }}) as scheduled,
        count(*) filter (where state = {{ job.running }}) as running,
        count(*) filter (where state = {{ job.parked }}) as parked
    from movable
    group by queue_id
),
probes as materialized (
    select sample.id as queue_id, probes_at as since
    from pgbroker.breaker
    join sample on sample.id = breaker.queue_id
    where breaker.state = {{ breaker.open }} and probes_at <= pgbroker.clock()
      and (pending + parked > 0 or sample.id in (select queue_id from moved))
    union all
    select first.queue_id, probes_at
    from pgbroker.breaker
    cross join unnest(job_type_ids) as guarded (id)
    cross join lateral ({{ parked_jobs(-guarded.id) }} limit 1) as first
    where breaker.state = {{ breaker.open }} and probes_at <= pgbroker.clock()
    union all
    select queue_id, changed_at
    from pgbroker.breaker
    where breaker.state = {{ breaker.half_open }} and queue_id is not null
      and {{ job.pending }} = any (array(select state from pgbroker.job where job.id = any (probe_ids)))
)
select
    id, name, paused_at is not null and coalesce(resume_at, 'infinity') > pgbroker.clock(),
    id = any (array(select queue_id from pgbroker.breaker where state > {{ breaker.closed }} and queue_id is not null)),
    greatest(date_part('epoch', pgbroker.clock()) - date_part('epoch', least(sample.oldest, moved.oldest)), 0),
    least(pending + coalesce(jobs, 0), %(bound)s::bigint),
    sample.running - coalesce(moved.running, 0),
    sample.scheduled - case when sample.scheduled < %(bound)s::bigint then coalesce(moved.scheduled, 0) else 0 end,
    blocked,
    greatest(sample.parked - coalesce(moved.parked, 0), 0),
    (select date_part('epoch', pgbroker.clock() - min(since)) from probes where probes.queue_id = sample.id)
from sample
join stale using (id)
left join moved on moved.queue_id = sample.id
