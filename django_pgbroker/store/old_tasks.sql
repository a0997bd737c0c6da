-- The SQL for contrib/celery/old_tasks.py.


-- name: lock_old_tasks
-- purpose: lock waiting tasks and add to their headers, from which move_old_tasks computes their order
-- params:  ids bigint[], source text and old_priority int (as they were read), target text, headers jsonb
-- returns: job_id; no row for a task that is running or locked, has changed since it was read, or would leave a
--          paused queue
-- locks:   job rows, skipping locked rows; their payloads
-- index:   job_pkey, job_payload_pkey
update pgbroker.job_payload
set headers = headers || %(headers)s::jsonb
where job_id = any (array(
    select id
    from pgbroker.job
    where id = any (%(ids)s::bigint[])
      and state <> {{ job.running }}
      and queue_id = (
          select id from pgbroker.queue where name = %(source)s::text and (paused_at is null or name = %(target)s::text)
      )
      and priority = %(old_priority)s::int
    for no key update skip locked
))
returning job_id;


-- name: move_old_tasks
-- purpose: give waiting tasks their queue, priority and order, and write an audit entry for those that change queue
-- params:  ids bigint[], source text, target text, priority int
-- returns: id
-- moves:   parked -> pending
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
-- A task that is parked on a key is woken, because it may need other keys now, or be below the key's lower bound.
with target as materialized (
    select id, is_fair from pgbroker.queue where name = %(target)s::text
),
changed as (
    update pgbroker.job as job
    set state = case when parked_on > 0 then {{ job.pending }} else state end,
        parked_reason = case when parked_on < 0 then parked_reason end,
        parked_on = case when parked_on < 0 then parked_on end,
        queue_id = (select id from target),
        fair_tenant_id = case when (select is_fair from target) then tenant_id end,
        priority = %(priority)s::int,
        claim_order = {{ job_order(available_at, %(priority)s::int, (select id from target)) }}
    where id = any (%(ids)s::bigint[])
    returning id, tenant_id
),
audited as (
    {{ insert_audit_entry(
        tenant_id, 'celery', 'code', 'job.move',
        jsonb_build_object('jobs', ids, 'queues', jsonb_build_array(%(source)s::text)), null,
        jsonb_build_object('queue', %(source)s::text), jsonb_build_object('queue', %(target)s::text), cardinality(ids)
    ) }}
    from (select tenant_id, array_agg(id order by id) as ids from changed group by tenant_id) as moved
    where %(source)s::text <> %(target)s::text
)
select id from changed;


-- name: move_old_dead_tasks
-- purpose: give dead letters the queue, priority and headers that a redrive needs
-- params:  ids bigint[], target text, priority int, headers jsonb
-- returns: id
-- locks:   the dead letters' rows
-- index:   archived_job_pkey
update pgbroker.archived_job
set queue_id = (select id from pgbroker.queue where name = %(target)s::text),
    priority = %(priority)s::int,
    headers = headers || %(headers)s::jsonb
where state = {{ job.dead }} and id = any (%(ids)s::bigint[])
returning id;
