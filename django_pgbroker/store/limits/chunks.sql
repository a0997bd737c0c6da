-- The SQL for chunks.py: let the jobs of a type with chunk_wait wait until their chunk is full.
--
-- Such a type has a row in limit_job_type whose limit_id is its negated ID. It gives the same key to the jobs that can share
-- a call: those of one queue and tenant, with the same keys of limits. They are parked on that key, and its timer ends the
-- wait. When a chunk is ready, only its first job, the leader, goes through admission, with the cost of the whole call. So
-- a chunk waits for limits, takes turns and holds a slot as one job does. Waking a job only asks for another look at its key.


-- name: gather_chunk
-- purpose: between lock_job_keys and admit_jobs, park the handed-over jobs on the keys of their chunks, and hand over the
--          first chunk that is ready instead
-- params:  queue_id bigint, job_type_ids bigint[], versions bigint[], batch bigint, suspect_room bigint[] (all as for
--          claim_jobs), size bigint, wait_seconds float8
-- returns: how many jobs were parked
-- moves:   pending -> parked, parked -> pending
-- locks:   the parked jobs of that chunk, skipping locked rows; the transaction holds the keys
-- index:   job_pkey, job_parked, limit_key_pkey
-- A job that can expire waits for at most half of its time. Suspects don't wait, and neither do a breaker's probes, which
-- go through admission one by one. Every other ready chunk keeps a pending job for the next claim.
-- A call that costs more than a rate limit's burst leaves a debt, so a period can end with one call too many. Such a call
-- is cut at a tenth of the limit, and pays the next larger 1/n of it, so that only whole calls fill a period.
with needed as materialized (
    select * from {{ needed_keys }}
),
handed as materialized (
    select job.*, key_id, position, key_id in (select unnest({{ passed('pgbroker.held_keys', bigint[]) }})) as is_held
    from (
        {{ job_keys(array(select job_id from needed group by job_id order by min(position))) }}
        offset 0
    ) as keys
    cross join lateral (
        select id, claim_order, available_at, expires_at, suspicion from pgbroker.job where id = job_id offset 0
    ) as job
    where limit_id < 0
      and not exists (
          select from pgbroker.breaker
          where state > {{ breaker.closed }} and (queue_id = %(queue_id)s::bigint or job_type_ids && %(job_type_ids)s::bigint[])
      )
),
gathering as materialized (
    select arrived.*, limit_key.*, waiting.*
    from (
        select
            key_id, min(position) as position, max(suspicion) as level,
            min(claim_order) as first_order, array_agg(id order by position) as arrived_ids
        from handed
        where is_held
        group by key_id
    ) as arrived
    cross join lateral (
        select ctid as row_version, parked_from, leader_id, {{ has_parked_leader }} as has_leader {{ find_key(key_id) }}
    ) as limit_key
    cross join lateral (
        select
            array_agg(id order by claim_order, id) as ids,
            min(available_at + least(
                make_interval(secs => %(wait_seconds)s::float8),
                case when expires_at < 'infinity' then (expires_at - available_at) / 2 end
            )) as due_at
        from (
            select job.*
            from unnest(arrived_ids) as arrived_job (id)
            cross join lateral (
                select id, claim_order, available_at, expires_at from pgbroker.job where job.id = arrived_job.id and suspicion = level offset 0
            ) as job
            union all
            (
                select id, claim_order, available_at, expires_at
                from pgbroker.job
                where {{ is_parked_on(key_id, parked_from) }} and queue_id = %(queue_id)s::bigint and suspicion = level
                  and expires_at > pgbroker.clock() and {{ is_known_version({{ payload_version }}) }}
                order by claim_order, id
                limit %(size)s::bigint
            )
        ) as member
        where not has_leader
    ) as waiting
),
judged as materialized (
    select *, not has_leader and (level > 0 or cardinality(ids) >= %(size)s::bigint or due_at <= pgbroker.clock()) as is_ready
    from gathering
),
chosen as materialized (
    select * from judged where is_ready order by position limit 1
),
locked as materialized (
    select array(
        select job.id
        from chosen
        cross join unnest(ids) as next (id)
        cross join lateral (
            select id from (select * from pgbroker.job where job.id = next.id offset 0 for no key update skip locked) as job
            where (id = any (arrived_ids) or parked_on = key_id) and queue_id = %(queue_id)s::bigint
        ) as job
        limit least(
            %(size)s::bigint, %(batch)s::bigint,
            (select coalesce((%(suspect_room)s::bigint[])[level], 1) from chosen where level > 0)
        )
    ) as ids
),
costs as materialized (
    select key_id, position, sum(cost) over (partition by key_id order by position) as total, maximum, burst
    from ({{ job_keys((select ids from locked)) }} offset 0) as keys
    cross join lateral (select maximum, burst from pgbroker.job_limit where job_limit.id = limit_id offset 0) as job_limit
    where limit_id in (select limit_id from pgbroker.limit_job_type where has_cost and job_type_id = any (%(job_type_ids)s::bigint[]))
),
chunk as materialized (
    select ids[:coalesce(
        (select greatest(position - 1, 1) from costs where total > greatest(burst, maximum / 10) order by position limit 1), cardinality(ids)
    )] as ids, ids[1] as leader_id
    from locked
),
parking as materialized (
    select array_agg(id order by id) as ids, array_agg(key_id order by id) as keys
    from handed
    where is_held
      and id is distinct from (select leader_id from chunk)
      and id not in (select arrived_ids[1] from judged where is_ready and key_id <> (select key_id from chosen))
),
parked as (
    update pgbroker.job
    set state = {{ job.parked }}, parked_reason = {{ parked.chunk }},
        parked_on = (select keys from parking)[width_bucket(id, (select ids from parking))]
    where id = any ((select ids from parking)::bigint[])
    returning id
),
woken as (
    update pgbroker.job set {{ unpark }} where id = (select leader_id from chunk) and parked_on is not null returning id
),
saved as (
    update pgbroker.limit_key
    set parked_from = least(limit_key.parked_from, first_order),
        used_at = pgbroker.clock(),
        leader_id = case when key_id = (select key_id from chosen) then (select leader_id from chunk) when has_leader then judged.leader_id end,
        wake_at = case when not (is_ready or has_leader) then greatest(due_at, pgbroker.clock()) end,
        wake_queue_id = %(queue_id)s::bigint
    from judged
    where limit_key.ctid = row_version and key_id in (select unnest(keys) from parking union all select key_id from chosen)
),
-- The leader has the same keys as each job that has arrived for its chunk.
remaining as materialized (
    select job_id, key_id, cost, position from needed where job_id not in (select id from handed)
    union all
    select
        leader_id, key_id,
        coalesce((
            select case when total > burst and total < maximum then maximum / floor(maximum / total) else total end
            from costs
            where costs.key_id = needed.key_id and costs.position = cardinality(ids)
        ), cost),
        position
    from needed, chunk
    where job_id = (select arrived_ids[1] from chosen)
)
select (select count(*) from parked)
from (
    select
        set_config('pgbroker.needed_by', coalesce(array_agg(job_id), '{}')::text, true),
        set_config('pgbroker.needed_keys', coalesce(array_agg(key_id), '{}')::text, true),
        set_config('pgbroker.needed_costs', coalesce(array_agg(cost), '{}')::text, true),
        set_config('pgbroker.held_keys', array(
            select key_id from remaining intersect select unnest({{ passed('pgbroker.held_keys', bigint[]) }})
        )::text, true),
        set_config('pgbroker.chunk', (select ids from chunk)::text, true)
    from (select * from remaining order by position offset 0) as ordered
) as handed_over
where {{ note_pending_jobs(array(select id from woken)) }};


-- name: wake_waiting_chunks
-- purpose: make every job pending that waits for its chunk to fill, for run_jobs()
-- params:  job_type_ids bigint[]
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_parked
update pgbroker.job
set {{ unpark }}
where id = any (array(
    select id
    from pgbroker.job
    where state = {{ job.parked }} and parked_on > 0 and parked_reason = {{ parked.chunk }}
      and job_type_id = any (%(job_type_ids)s::bigint[])
    for no key update skip locked
));


-- name: declare_chunks
-- purpose: store which job types wait for their chunks, and how their keys follow from their arguments
-- params:  chunks jsonb (objects: target, key_pattern, key_arguments, defaults), job_types text[] (all that the code knows)
-- locks:   the rows of limit_job_type that change
-- index:   limit_job_type_key
-- A chunk's key costs nothing, so that admit_jobs ignores it. Maintenance wakes the jobs of a removed row.
with given as materialized (
    select (select id from pgbroker.job_type where name = target) as id, given.*
    from jsonb_to_recordset(%(chunks)s::jsonb) as given (target text, key_pattern text, key_arguments jsonb, defaults jsonb)
),
removed as (
    delete from pgbroker.limit_job_type
    where limit_id < 0
      and job_type_id in (select id from pgbroker.job_type where name = any (%(job_types)s::text[]) except select id from given)
)
insert into pgbroker.limit_job_type (limit_id, job_type_id, key_pattern, key_arguments, defaults, cost, is_per_tenant)
select -id, id, key_pattern, key_arguments, defaults, 0, true from given where id is not null
on conflict (job_type_id, limit_id) do update
set (key_pattern, key_arguments, defaults) = (excluded.key_pattern, excluded.key_arguments, excluded.defaults);
