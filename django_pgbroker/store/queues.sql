-- The SQL for queues.py: pause, resume, reorder and inspect queues, and notify their workers.


-- fragment: front_of_queue
-- The claim_order of an internal background job. No priority or ageing gives another job an earlier one.
timestamptz '1980-01-01 00:00:00+00'


-- name: pause_queue
-- purpose: pause a queue or replace its pause, and write an audit entry
-- params:  queue, actor, source text; reason text (or null); resume_at timestamptz, resume_seconds float8 (the end of
--          the pause, absolute or from now; never if both are null)
-- returns: true; no row if the queue already has this pause or doesn't exist
-- locks:   the queue's row
-- index:   queue_name_key
with held as materialized (
    select
        id, name, paused_at, paused_by, pause_reason, resume_at,
        coalesce(%(resume_at)s::timestamptz, pgbroker.clock() + %(resume_seconds)s::float8 * interval '1 second') as ends_at
    from pgbroker.queue
    where name = %(queue)s
      and (
          paused_at is null
          or pause_reason is distinct from %(reason)s::text
          or resume_at is distinct from coalesce(
              %(resume_at)s::timestamptz, pgbroker.clock() + %(resume_seconds)s::float8 * interval '1 second'
          )
      )
    for no key update
), paused as (
    update pgbroker.queue
    set paused_at = coalesce(paused_at, pgbroker.clock()),
        paused_by = %(actor)s::text,
        pause_reason = %(reason)s::text,
        resume_at = (select ends_at from held)
    where id = (select id from held)
    returning id, paused_at, resume_at
)
{{ audit_action(
    'queue.pause', jsonb_build_object('queue', name),
    case
        when held.paused_at is null then jsonb_build_object('paused_at', null)
        else jsonb_build_object(
            'paused_at', held.paused_at, 'paused_by', paused_by, 'pause_reason', pause_reason,
            'resume_at', held.resume_at
        )
    end,
    jsonb_build_object(
        'paused_at', paused.paused_at, 'paused_by', %(actor)s::text, 'pause_reason', %(reason)s::text,
        'resume_at', paused.resume_at
    )
) }}
from held
join paused on paused.id = held.id
returning true;


-- name: resume_queue
-- purpose: resume a queue, and write an audit entry
-- params:  queue, actor, source text; reason text (or null)
-- returns: true; no row when the queue is not paused or does not exist
-- locks:   the queue's row
-- index:   queue_name_key
with held as materialized (
    select id, name, paused_at, paused_by, pause_reason, resume_at
    from pgbroker.queue
    where name = %(queue)s and paused_at is not null
    for no key update
), resumed as (
    update pgbroker.queue
    set paused_at = null, paused_by = null, pause_reason = null, resume_at = null
    where id = (select id from held)
)
{{ audit_action(
    'queue.resume', jsonb_build_object('queue', name),
    jsonb_build_object(
        'paused_at', paused_at, 'paused_by', paused_by, 'pause_reason', pause_reason, 'resume_at', resume_at
    ),
    jsonb_build_object('paused_at', null)
) }}
from held
returning true;


-- name: resume_due_queues
-- purpose: resume the queues whose pause has expired, and write audit entries
-- params:  actor, source, reason text (for the audit)
-- returns: the name of each queue
-- locks:   rows of queues, skipping locked rows
with due as materialized (
    select id, name, paused_at, paused_by, pause_reason, resume_at
    from pgbroker.queue
    where resume_at <= pgbroker.clock()
    for no key update skip locked
), resumed as (
    update pgbroker.queue
    set paused_at = null, paused_by = null, pause_reason = null, resume_at = null
    where id = any (array(select id from due))
)
{{ audit_action(
    'queue.resume', jsonb_build_object('queue', name),
    jsonb_build_object(
        'paused_at', paused_at, 'paused_by', paused_by, 'pause_reason', pause_reason, 'resume_at', resume_at
    ),
    jsonb_build_object('paused_at', null)
) }}
from due
returning target ->> 'queue';


-- name: set_queue_ageing
-- purpose: change a queue's ageing interval, and write an audit entry; existing jobs keep their order until
--          reorder_jobs runs
-- params:  queue, actor, source text; reason text (or null); ageing_seconds int
-- returns: true; no row if the value is unchanged or the queue doesn't exist
-- locks:   the queue's row
-- index:   queue_name_key
with held as materialized (
    select id, name, ageing_seconds
    from pgbroker.queue
    where name = %(queue)s and ageing_seconds <> %(ageing_seconds)s::int
    for no key update
), changed as (
    update pgbroker.queue
    set ageing_seconds = %(ageing_seconds)s::int
    where id = (select id from held)
)
{{ audit_action(
    'queue.set', jsonb_build_object('queue', name),
    jsonb_build_object('ageing_seconds', ageing_seconds), jsonb_build_object('ageing_seconds', %(ageing_seconds)s::int)
) }}
from held
returning true;


-- name: reorder_jobs
-- purpose: recalculate claim_order from a queue's ageing, for its jobs among the next live jobs by ID
-- params:  queue text, after bigint (the ID to start after), batch bigint (jobs to scan, from any queue)
-- returns: the last ID scanned (or null), the number of jobs out of order, and the number moved; the others were locked
--          or have finished
-- locks:   job rows, skipping locked rows
-- index:   job_pkey
with seen as materialized (
    select job.id, own.id is not null
        and claim_order <> {{ front_of_queue }}
        and claim_order <> {{ job_order(available_at, priority, own.id) }} as is_astray
    from (
        select id, queue_id, claim_order, available_at, priority
        from pgbroker.job
        where id > %(after)s::bigint
        order by id
        limit %(batch)s::bigint
    ) as job
    left join (select id from pgbroker.queue where name = %(queue)s) as own on own.id = job.queue_id
),
held as materialized (
    select id
    from pgbroker.job
    where id = any (array(select id from seen where is_astray))
    for no key update skip locked
),
moved as (
    update pgbroker.job as job
    set claim_order = {{ job_order(available_at, priority, job.queue_id) }}
    where id = any (array(select id from held))
    returning id
)
select
    (select max(id) from seen),
    (select count(*) from seen where is_astray),
    (select count(*) from moved);


-- name: find_job_writers
-- purpose: list the other transactions that write or lock jobs, which may have read outdated values or locked skipped
--          rows
-- returns: the virtual ID of each transaction
select distinct virtualtransaction
from pg_locks
where locktype = 'relation'
  and database = (select oid from pg_database where datname = current_database())
  and relation = 'pgbroker.job'::regclass
  and mode in ('RowShareLock', 'RowExclusiveLock')
  and granted
  and pid is distinct from pg_backend_pid();


-- name: move_to_front
-- purpose: put a new job ahead of its queue's backlog
-- params:  id bigint
-- locks:   the job row, unless a worker is already claiming it
-- index:   job_pkey
update pgbroker.job
set claim_order = {{ front_of_queue }}
where id = (
    select id from pgbroker.job where id = %(id)s::bigint and lease_token is null for no key update skip locked
);


-- name: find_paused_reorders
-- purpose: find the reorder jobs that wait in a paused queue
-- params:  job_type text
-- returns: id, the name of the queue to reorder
-- index:   job_claim, job_payload_pkey
select waiting.id, (select arguments ->> 'queue' from pgbroker.job_payload where job_id = waiting.id)
from pgbroker.queue
cross join lateral (
    select id, job_type_id
    from pgbroker.job
    where queue_id = queue.id and state = {{ job.pending }} and claim_order <= {{ front_of_queue }}
    order by claim_order, id
    limit 100
) as waiting
where queue.paused_at is not null
  and waiting.job_type_id = (select id from pgbroker.job_type where name = %(job_type)s::text);


-- name: is_queue_paused
-- purpose: check whether a queue is paused
-- params:  queue text
-- returns: one boolean
-- index:   queue_name_key
select exists (select from pgbroker.queue where name = %(queue)s::text and paused_at is not null);


-- name: list_active_queues
-- purpose: list the queues that are neither paused nor held by their circuit breaker
-- returns: name
select name
from pgbroker.queue
where paused_at is null
  and not exists (select from pgbroker.breaker where state > {{ breaker.closed }} and queue_id = queue.id)
order by name;
