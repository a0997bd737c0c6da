-- purpose: give new arguments to jobs that have not started, and delay the debounced ones
-- params:  ids bigint[] (sorted, unique), and by the same position: arguments text[] (JSON), versions int[], waits float8[]
--          (null: keep the start), max_waits float8[] (null: no limit)
-- returns: the name of each job's queue
-- moves:   pending | parked -> scheduled
-- locks:   the jobs' rows, which the caller holds, and their payloads
-- index:   job_pkey, job_payload_pkey
-- A pending job becomes scheduled, and is promoted when it is due. So does a job that is parked on a key, which may have changed.
with payload as (
    update pgbroker.job_payload
    set arguments = (%(arguments)s::text[])[width_bucket(job_id, %(ids)s::bigint[])]::jsonb,
        version = (%(versions)s::int[])[width_bucket(job_id, %(ids)s::bigint[])]
    where job_id = any (%(ids)s::bigint[])
)
update pgbroker.job as job
set state = case when state = {{ job.pending }} or parked_on > 0 then {{ job.scheduled }} else state end,
    parked_reason = case when parked_on < 0 then parked_reason end,
    parked_on = case when parked_on < 0 then parked_on end,
    (available_at, claim_order) = (
        select greatest(job.available_at, start_at), job.claim_order + (greatest(job.available_at, start_at) - job.available_at)
        from width_bucket(job.id, %(ids)s::bigint[]) as position
        cross join lateral (
            select case when (%(waits)s::float8[])[position] is not null then least(
                pgbroker.clock() + make_interval(secs => (%(waits)s::float8[])[position]),
                job.created_at + make_interval(secs => (%(max_waits)s::float8[])[position])
            ) end as start_at
        ) as debounced
    )
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }}
returning (select name from pgbroker.queue where queue.id = job.queue_id)
