-- purpose: record a worker's heartbeat, and read its control commands and the current suspensions
-- params:  worker_id bigint, registration text, running_count int, concurrency int, wall_clock float8 (the worker's own
--          epoch time, to show its skew), is_draining bool (the time of the first true is kept), claim_p99_seconds
--          float8
-- returns: whether to drain, whether to stop, the epoch time, the requested concurrency (null: as at startup), the
--          paused queues as a JSON array, and a JSON object of arrays: the IDs of suspended types and queues and of
--          probes, and the latest thousand quarantined and muted fingerprints; no row if the worker's row is missing or
--          locked
-- moves:
-- locks:   the worker's row, skipped if it is locked, so that an operator's open transaction can't cost it its leases
-- index:   worker_pkey, job_pkey
-- A job is only reported as a probe if it is a probe of every tripped breaker that guards it.
update pgbroker.worker
set heartbeat_at = pgbroker.clock(),
    running_count = %(running_count)s::int,
    concurrency = %(concurrency)s::int,
    clock_skew_seconds = %(wall_clock)s::float8 - extract(epoch from pgbroker.clock())::float8,
    draining_at = coalesce(draining_at, case when %(is_draining)s::bool then pgbroker.clock() end),
    claim_p99_seconds = %(claim_p99_seconds)s::float8,
    stopped_at = null,
    stop_reason = null
where id = (select id from pgbroker.worker where id = %(worker_id)s::bigint for no key update skip locked)
  and {{ is_registered }}
returning drain_requested_at is not null, stop_requested_at is not null, extract(epoch from pgbroker.clock())::float8,
    ordered_concurrency, paused_queues,
    jsonb_build_object(
        'types', array(
            select id from pgbroker.job_type where quarantined_at is not null
            union
            select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }}
        ),
        'queues', array(select queue_id from pgbroker.breaker where state > {{ breaker.closed }} and queue_id is not null),
        'probes', array(
            select job.id
            from pgbroker.job as job
            where job.id = any (array(select unnest(probe_ids) from pgbroker.breaker where state > {{ breaker.closed }}))
              and job.job_type_id <> all (array(select id from pgbroker.job_type where quarantined_at is not null))
              and (
                  select count(*)
                  from pgbroker.breaker
                  where breaker.state > {{ breaker.closed }}
                    and (breaker.queue_id = job.queue_id or job.job_type_id = any (job_type_ids))
                    and job.id <> all (probe_ids)
              ) = 0
        ),
        'quarantined', array(
            select fingerprint from pgbroker.error_group where quarantined_at is not null
            order by quarantined_at desc
            limit 1000
        ),
        'muted', array(
            select fingerprint from pgbroker.error_group where muted_at is not null
            order by muted_at desc
            limit 1000
        )
    )
