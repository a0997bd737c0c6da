-- The SQL for metrics.py: bounded queries for metrics. They need the planner settings of internal connections.


-- name: read_queue_metrics
-- purpose: measure queues now, because the stored samples stop when the workers do
-- params:  names text[] (null: all queues), bound bigint (rows counted per state), head bigint (rows read for the age)
-- returns: the fields of QueueMetrics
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
    {{ key_usage(array(select id from waited_for limit %(head)s::bigint), true) }}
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
            {{ parked_jobs(keys.id, keys.parked_from) }}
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
    cross join lateral (select -id as key_id from unnest(job_type_ids) as id offset 0) as guarded
    cross join lateral ({{ parked_jobs(guarded.key_id, '-infinity') }} limit 1) as first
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
left join moved on moved.queue_id = sample.id;


-- name: read_cluster_metrics
-- purpose: read the metrics that don't belong to one queue
-- params:  bound bigint (rows read per count), heartbeats int (after which a worker is lost)
-- returns: the fields of ClusterMetrics
-- index:   worker_live, job_running, schedule_due, schedule_failing
select
    count(*),
    coalesce(sum(concurrency), 0),
    coalesce(sum(running_count), 0),
    max(claim_p99_seconds),
    case when has_sequence_privilege('pgbroker.job_id_seq', 'select, usage') then
        coalesce(pg_sequence_last_value('pgbroker.job_id_seq'), 0)
    end,
    (
        select count(*) filter (where lease_expires_at < pgbroker.clock())
        from (
            select lease_expires_at from pgbroker.job where state = {{ job.running }} order by id limit %(bound)s::bigint
        ) as running
    ),
    (select count(*) from (select from pgbroker.archived_job_dead order by id limit %(bound)s::bigint) as dead),
    (
        select greatest(date_part('epoch', pgbroker.clock()) - date_part('epoch', min(next_run_at)), 0)
        from (
            (select next_run_at from pgbroker.schedule where is_enabled and removed_at is null order by wake_at limit 100)
            union all
            (select next_run_at from pgbroker.schedule where is_enabled and removed_at is null and failures > 0 order by id limit 100)
        ) as due
    ),
    (select count(*) from pgbroker.breaker where state > {{ breaker.closed }}),
    (select greatest(date_part('epoch', pgbroker.clock() - coalesce(max(sampled_at), min(created_at))), 0) from pgbroker.queue)
from pgbroker.worker
where stopped_at is null and heartbeat_at >= pgbroker.clock() - %(heartbeats)s::int * heartbeat_seconds * interval '1 second';


-- name: read_stat_totals
-- purpose: read the running totals, including the rows that the summarizer hasn't added yet
-- params:  bound bigint (rows of stat_delta)
-- returns: queue_id, job_type_id, measure, bucket, jobs, microseconds
-- index:   stat_total_pkey, stat_minute_pkey, stat_delta_pkey
-- If the summarizer is behind, only the oldest of its rows are included. The totals then lag, but never decrease.
with unsummarized as materialized (
    select minute as first from pgbroker.stat_minute where minute > (select {{ last_summarized_minute }}) order by minute limit 1
)
select queue_id, job_type_id, measure, bucket, sum(jobs)::bigint, sum(microseconds)
from (
    (
        select queue_id, job_type_id, measure, bucket, jobs, microseconds
        from pgbroker.stat_total
        order by 1, 2, 3, 4
    )
    union all
    {{ minute_totals((select first from unsummarized), (select first + interval '5 minutes' from unsummarized)) }}
    union all
    (select queue_id, job_type_id, 'state', state, jobs, 0 from pgbroker.stat_delta order by id limit %(bound)s::bigint)
) as counted
group by 1, 2, 3, 4;


-- name: read_tenant_depths
-- purpose: count the first pending jobs of each queue by tenant
-- params:  bound bigint (rows per queue), first bigint (the oldest tenants, which are named), named text[] (others to name)
-- returns: queue_id, the tenant's name (null: all other tenants), count
-- index:   job_claim, tenant_pkey, tenant_name_key
with labelled as materialized (
    (select id, name from pgbroker.tenant order by id limit %(first)s::bigint)
    union
    select id, name from pgbroker.tenant where name = any (%(named)s::text[])
)
select queue.id, labelled.name, sum(counted.jobs)::bigint
from pgbroker.queue
cross join lateral (
    select tenant_id, count(*) as jobs
    from (
        select tenant_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order
        limit %(bound)s::bigint
    ) as head
    group by 1
) as counted
left join labelled on labelled.id = counted.tenant_id
group by 1, 2;


-- name: list_first_job_types
-- purpose: list the oldest job types
-- params:  first bigint
-- returns: id, name
-- index:   job_type_pkey
select id, name from pgbroker.job_type order by id limit %(first)s::bigint;
