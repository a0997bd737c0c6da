-- The SQL for old_tasks.py: find and update the Celery tasks that 0.4.0 or an earlier release has stored.


-- name: find_old_tasks
-- purpose: find the waiting tasks that may have the wrong queue or order, among the next live jobs by ID
-- params:  after bigint (the ID to start after), batch bigint (jobs to scan, from any queue), sources text[] (queues to
--          take tasks from), and by the same position: prefixes text[] (how the envelope of such a task starts);
--          job_type_ids bigint[] (tasks whose order to check), is_reversed boolean (whether 0 runs first),
--          default_priority int
-- returns: the last ID scanned (or null), the number scanned, the IDs found, the names of the sources that aren't paused,
--          whether any source exists
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey
-- A task whose envelope is in a file or encrypted is found too. Only jobs that pass the cheap tests have their payload read.
with source as materialized (
    select queue.id, queue.name, queue.paused_at is null as is_open, given.prefix
    from unnest(%(sources)s::text[], %(prefixes)s::text[]) as given (name, prefix)
    cross join lateral (select id, name, paused_at from pgbroker.queue where name = given.name offset 0) as queue
),
seen as (
    select
        id, state, queue_id, priority, available_at, claim_order,
        queue_id = any (array(select id from source where is_open)) as is_in_source,
        priority <> 0 and job_type_id = any (%(job_type_ids)s::bigint[]) and (
            %(is_reversed)s::boolean and priority > 0
            or claim_order <> {{ claim_order(available_at, priority, {{ ageing(priority, '{"pgbroker.strict": 1}'::jsonb, 1) }}) }}
        ) as is_not_strict
    from pgbroker.job
    where id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
)
select
    max(id),
    count(*),
    coalesce(array_agg(id) filter (where case when state <> {{ job.running }} and (is_in_source or is_not_strict) then (
        select case when headers -> 'pgbroker.celery' = '1' then
            is_in_source and (
                not arguments ? 'envelope'
                or exists (select from source where source.id = job.queue_id and starts_with(arguments ->> 'envelope', prefix))
            )
            or is_not_strict
                and (%(is_reversed)s::boolean and priority > 0 or claim_order <> {{ job_order(available_at, priority, job.queue_id) }})
                and (priority <> %(default_priority)s::int or coalesce(strpos(arguments ->> 'envelope', '"priority":') > 0, true))
        end
        from pgbroker.job_payload
        where job_id = job.id
    ) end), '{}'),
    array(select name from source where is_open),
    exists (select from source)
from seen as job;


-- name: read_old_tasks
-- purpose: read what decides the queue and priority of tasks
-- params:  ids bigint[]
-- returns: one OldTask per row, by ID
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey
select
    id, (select name from pgbroker.queue where queue.id = queue_id), priority,
    (select name from pgbroker.tenant where tenant.id = tenant_id), envelope, arguments
from pgbroker.job
cross join lateral (
    select arguments ->> 'envelope' as envelope, case when not arguments ? 'envelope' then arguments::text end as arguments
    from pgbroker.job_payload
    where job_id = job.id
    offset 0
) as payload
where id = any (%(ids)s::bigint[])
order by id;


-- name: update_old_tasks
-- purpose: give waiting tasks their queue, priority and order, and write an audit entry for those that change queue
-- params:  ids bigint[], source text and old_priority int (as they were read), target text, priority int
-- returns: id; no row for a task that is running or locked, has changed since it was read, or would leave a paused queue
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_pkey
-- A task that is parked on a key is woken, because it may need other keys now, or be below the key's lower bound.
with source as materialized (
    select id from pgbroker.queue where name = %(source)s::text and (paused_at is null or name = %(target)s::text)
),
target as materialized (
    select id, is_fair from pgbroker.queue where name = %(target)s::text
),
held as materialized (
    select id
    from pgbroker.job as job
    where id = any (%(ids)s::bigint[])
      and state <> {{ job.running }}
      and queue_id = (select id from source)
      and priority = %(old_priority)s::int
      and exists (select from target)
      and (
          %(source)s::text <> %(target)s::text
          or priority <> %(priority)s::int
          or claim_order <> {{ job_order(available_at, priority, job.queue_id) }}
      )
    for no key update skip locked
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
    where id = any (array(select id from held))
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
