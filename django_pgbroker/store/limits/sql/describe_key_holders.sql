-- purpose: read the status and the options of unfinished jobs that hold keys
-- params:  ids bigint[]
-- returns: id, then the fields of a KeyHolder without its terms, then those of its Terms
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey, job_sequence
-- A sequence is only searched so far. A job that is further from its end counts as followed.
select
    id, (select name from pgbroker.job_type where job_type.id = job.job_type_id), version,
    date_part('epoch', pgbroker.clock() - created_at), state = {{ job.running }}, {{ has_started }},
    cancel_requested_at is not null,
    sequence_id is not null and (
        select count(*) = 1000 or bool_or(job_type_id <> job.job_type_id) is true
        from (
            select job_type_id
            from pgbroker.job as later
            where (later.sequence_id, later.id) > (job.sequence_id, job.id) and later.sequence_id <= job.sequence_id
            order by later.sequence_id, later.id
            limit 1000
        ) as followers
    ),
    (select name from pgbroker.queue where queue.id = job.queue_id), priority, max_attempts, timeout_seconds,
    headers ->> 'pgbroker.retry', created_by,
    date_part('epoch', available_at - pgbroker.clock()),
    coalesce(date_part('epoch', nullif(expires_at, 'infinity') - pgbroker.clock()), 'infinity'),
    coalesce(date_part('epoch', deadline_at - pgbroker.clock()), 'infinity')
from pgbroker.job
left join lateral (
    select version, headers, created_by from pgbroker.job_payload where job_id = job.id offset 0
) as payload on true
where id = any (%(ids)s::bigint[])
