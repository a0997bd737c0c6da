-- The SQL for recorded_tasks.py: store the outcomes of tasks that ran from another broker.


-- name: mark_recorded_batch
-- purpose: note a writer's latest batch, so that it can repeat one whose commit wasn't confirmed
-- params:  writer text, batch text (both UUIDs)
-- returns: nothing; the row count is 0 if the batch is already stored
-- locks:   the writer's key, waiting for its previous transaction
-- index:   job_key_pkey
-- The indexed time changes once a day, so nearly every update is HOT.
insert into pgbroker.job_key (id, request, held_until)
values (%(writer)s::uuid, %(batch)s::uuid, date_trunc('day', pgbroker.clock()) + interval '8 days')
on conflict (id) do update set request = excluded.request, held_until = excluded.held_until
where job_key.request <> excluded.request;


-- name: lease_recorded_jobs
-- purpose: give new jobs the lease and the times of an attempt that has already run
-- params:  ids bigint[] (sorted), and by the same position: attempts int[], ages float8[] (seconds since the start),
--          waits float8[] (seconds before the start); worker_id bigint (or null)
-- returns: id, lease_token
-- moves:   pending -> running
-- locks:   only rows that this transaction has inserted
-- index:   job_pkey
update pgbroker.job
set state = {{ job.running }}, lease_token = nextval('pgbroker.lease_token_seq'), worker_id = %(worker_id)s::bigint,
    (attempt, leased_at, available_at, created_at) = (
    select number, start, start - wait, start - wait
    from (
        select
            (%(attempts)s::int[])[position] as number,
            pgbroker.clock() - (%(ages)s::float8[])[position] * interval '1 second' as start,
            (%(waits)s::float8[])[position] * interval '1 second' as wait
        from width_bucket(id, %(ids)s::bigint[]) as position
    ) as given
)
where id = any (%(ids)s::bigint[])
returning id, lease_token;


-- name: count_recorded_tasks
-- purpose: add the outcomes that get no row, and the number of dropped records, to the statistics
-- params:  counts json (an array of objects; the durations of each are in one bucket), shard bigint (in place of a worker's ID)
-- locks:   the shard's statistics rows; the totals of dropped records
-- index:   queue_name_key
with given as materialized (
    select
        item.*, %(shard)s::bigint as worker_id, total_wait / jobs as waited, total_run / jobs as ran,
        (select id from pgbroker.queue where name = item.queue) as queue_id,
        (select id from pgbroker.job_type where name = item.job_type) as job_type_id
    from json_to_recordset(%(counts)s::json) as item (
        queue text, job_type text, outcome smallint, state smallint, jobs bigint, total_wait bigint, total_run bigint,
        dropped bigint
    )
),
tallied as (
    insert into pgbroker.stat_delta (queue_id, job_type_id, state, jobs)
    select queue_id, job_type_id, state, sum(jobs)
    from given
    where state = {{ job.scheduled }} or state > {{ job.completed }}
    group by 1, 2, 3
),
missing as (
    select queue_id, job_type_id, 'dropped' as measure, 0 as bucket, dropped as jobs, 0 as microseconds
    from given
    where dropped > 0
),
totalled as (
    {{ add_to_totals(missing) }}
),
attempts as (
    select * from given where outcome > {{ outcome.released }}
)
{{ add_to_minute(attempts, sum(jobs), sum(total_wait), sum(total_run)) }};
