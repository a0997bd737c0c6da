-- The SQL for timeouts.py.


-- name: record_timeouts
-- purpose: add the current attempt to a header that lists the job's timeouts, just before it is requeued
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[]
-- locks:   the jobs, skipping locked ones as acknowledge_jobs does, and their payloads
-- index:   job_running, job_payload_pkey
-- This is no part of acknowledge_jobs, because the maintenance role runs that and can't update a payload.
with held as materialized (
    select array_agg(id order by id) as ids, array_agg(attempt order by id) as attempts
    from (select id, attempt from pgbroker.job where {{ can_acknowledge }} order by id for update skip locked) as locked
)
update pgbroker.job_payload
set headers = coalesce(headers, '{}') || jsonb_build_object(
    'pgbroker.timeouts',
    coalesce(headers -> 'pgbroker.timeouts', '[]') || to_jsonb((select attempts[width_bucket(job_id, ids)] from held))
)
where job_id = any ((select ids from held)::bigint[]);
