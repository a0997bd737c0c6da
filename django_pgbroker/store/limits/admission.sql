-- The SQL for admission.py: admit claimed jobs against their limits and sequences, wake parked jobs and delete unused
-- keys. admission.py explains keys and room.


-- fragment: timers_from
-- The earliest wake_at to scan. While claims need a lower bound, so do timers. Maintenance resets those that are missed.
case when %(is_bounded)s::boolean then pgbroker.clock() - interval '2 seconds' else '-infinity' end


-- name: lock_job_keys
-- purpose: lock the keys of the jobs that a claim has handed over, and create the missing ones
-- returns: how many keys another transaction has locked
-- locks:   rows of limit_key, skipping locked rows; up to 16 advisory locks, never waited for
-- index:   limit_key_pkey
-- An insert would wait for a concurrent insert of the same key, so it needs one of the advisory locks. Usage is read by the
-- next statement, because this one's snapshot is older than its locks.
-- A key from an argument takes reading all of the job's arguments. The jobs after the first 128 MiB stay pending, so that
-- the statement can't time out.
with affordable as materialized (
    select case when exists (select from pgbroker.limit_job_type where {{ reads_arguments }}) then array(
        select id
        from (
            select id, sum(
                (select {{ largest_size(arguments) }} from pgbroker.job_payload where job_id = handed.id)
            ) over (rows between unbounded preceding and 1 preceding) as bytes_ahead
            from unnest({{ passed('pgbroker.limited_jobs', bigint[]) }}) as handed (id)
        ) as sized
        where coalesce(bytes_ahead, 0) < 134217728
    ) else {{ passed('pgbroker.limited_jobs', bigint[]) }} end as ids
),
needed as materialized (
    {{ job_keys((select ids from affordable)) }}
),
wanted as materialized (
    select distinct key_id, limit_id, tenant_id, key from needed
),
locked as materialized (
    select found.id
    from wanted
    cross join lateral (select id {{ find_key(key_id) }} for no key update skip locked) as found
),
created as (
    insert into pgbroker.limit_key (id, limit_id, tenant_id, key)
    select key_id, limit_id, tenant_id, case when limit_id < 0 then '' else left(key, 200) end
    from wanted
    where case when key_id not in (select id from locked) and (select id {{ find_key(key_id) }}) is null then
        pg_try_advisory_xact_lock(hashtext('pgbroker.limit_key'), (key_id & 15)::int)
    end
    on conflict (id) do nothing
    returning id
)
select (select count(*) from wanted) - (select count(*) from locked) - (select count(*) from created)
from (
    select
        set_config('pgbroker.needed_by', coalesce(array_agg(job_id), '{}')::text, true),
        set_config('pgbroker.needed_keys', coalesce(array_agg(key_id), '{}')::text, true),
        set_config('pgbroker.needed_costs', coalesce(array_agg(cost), '{}')::text, true),
        set_config('pgbroker.held_keys', array(select id from locked union all select id from created)::text, true),
        -- Optional statements fill these. A transaction can have several admissions.
        set_config('pgbroker.chunk', '', true),
        set_config('pgbroker.out_of_turn', '', true),
        set_config('pgbroker.lines', '', true)
    from (select job_id, key_id, cost from needed order by position offset 0) as ordered
) as handed_over;


-- name: admit_jobs
-- purpose: lease the handed-over jobs that fit on all their keys, and park those that wait for a full key
-- params:  lease_seconds float8, worker_id bigint
-- returns: one ClaimedJob per row, unordered
-- moves:   parked -> pending, pending -> running | parked
-- locks:   nothing new; the claim holds the jobs, and lock_job_keys the keys
-- index:   job_pkey, limit_key_pkey
-- A job is parked only on a key that this transaction has locked, so the next transaction to free the key will see it.
-- Any other job stays pending. That includes a job behind its queue's own limit, which delays nothing that could run.
-- The keys that are passed on to wake_parked_jobs need a timer, or have room that a job could not use.
-- The jobs of a chunk from gather_chunk are leased with its first job, which stands for them on its keys.
-- A job that is woken too early is parked again, but tokens that wait for a later poll overflow the bucket. So the guesses
-- about parked jobs are low: mean_cost is a moving harmonic mean, and a job's price stays in next_cost only while it waits.
with held as materialized (
    select usage.*, first.claim_order as first_parked_order, first.id as first_parked_id
    from (
        {{ key_usage({{ passed('pgbroker.held_keys', bigint[]) }}, true) }}
    ) as usage
    left join lateral (
        select * from ({{ parked_jobs(usage.id, usage.parked_from) }} limit 1) as parked
        where usage.kind = {{ limit.rate }}
        offset 0
    ) as first on true
),
chunk as materialized (
    select ids, ids[1] as leader_id from (select {{ passed('pgbroker.chunk', bigint[]) }} as ids) as passed_on
),
wanted as materialized (
    select
        needed.*, kind, scope, room, job_ids, row_version, parked_from, oldest_id, is_chunk, paused_until,
        held.id is not null as is_held, least(cost, burst) as price,
        case
            when is_sequence then job_id > head_id
            when is_behind_tenant is not null then is_behind_tenant
            -- Otherwise new, cheap jobs could take every token from an expensive one.
            when first_parked_id is not null then
                ((select claim_order from pgbroker.job where job.id = job_id), job_id) > (first_parked_order, first_parked_id)
            else false
        end as is_out_of_turn
    from {{ needed_keys }}
    -- A full join can't become a nested loop, whatever the estimates.
    full join held on held.id = key_id
),
demand as materialized (
    select *, sum(cost) filter (where not is_out_of_turn) over (partition by key_id order by position) - cost as cost_ahead
    from wanted
),
fitting as materialized (
    select
        job_id, row_number() over (order by min(position)) as rank,
        array_agg(key_id) filter (where kind <> {{ limit.rate }}) as key_ids,
        bool_or(kind = {{ limit.rate }} or is_chunk) as needs_free_slot
    from demand
    group by job_id
    having bool_and(is_held and not is_out_of_turn and room - cost_ahead >= price)
),
slots as materialized (
    select given[1] as total, given[2] as free, given[3] as left_behind
    from (select {{ passed('pgbroker.slots', bigint[]) }} as given) as passed_on
),
admitted as materialized (
    select job_id, key_ids, rank <= free as has_free_slot
    from fitting, slots
    where rank <= total and (rank <= free or not needs_free_slot)
),
decided as materialized (
    select *, room - coalesce(sum(cost) filter (where is_admitted) over (partition by key_id), 0) as room_left
    from (select *, job_id in (select job_id from admitted) as is_admitted from demand where is_held) as marked
),
parking as materialized (
    select array_agg(job_id order by job_id) as ids, array_agg(key_id order by job_id) as keys, array_agg(kind order by job_id) as kinds
    from (
        select distinct on (job_id) job_id, key_id, kind
        from decided
        where not is_admitted and (is_out_of_turn or room_left < price) and scope is distinct from {{ scope.queue }}
        order by job_id, kind, key_id
    ) as blocked
),
parked as (
    update pgbroker.job
    set state = {{ job.parked }},
        parked_on = (select keys from parking)[width_bucket(id, (select ids from parking))],
        parked_reason = case (select kinds from parking)[width_bucket(id, (select ids from parking))]
            when {{ limit.concurrency }} then {{ parked.limit }}
            when {{ limit.rate }} then {{ parked.rate }}
            else {{ parked.sequence }}
        end
    where id = any ((select ids from parking)::bigint[])
    returning id, job_type_id, parked_on, claim_order
),
saved as (
    update pgbroker.limit_key
    set job_ids = changed.job_ids, tokens = changed.tokens,
        next_cost = coalesce(refused_price, case when admitted_price is not null then least(admitted_price, mean_cost) end, next_cost),
        mean_cost = 2 / (jobs_per_token + coalesce(1 / nullif(mean_cost, 0), jobs_per_token)),
        used_at = pgbroker.clock(),
        parked_from = least(
            case when changed.parked_from < 'infinity' then (
                select claim_order
                from pgbroker.job
                where state = {{ job.parked }} and parked_on = key_id and claim_order >= changed.parked_from
                order by claim_order
                limit 1
            ) end,
            case when key_id in (select parked_on from parked) then (select min(claim_order) from parked) end,
            'infinity'
        ),
        first_job_id = oldest_id,
        next_transaction_id = case when oldest_id is not null then {{ next_transaction_id }} end,
        open_transaction_ids = case when oldest_id is not null then
            (select (array(select pg_snapshot_xip(pg_current_snapshot())) || pg_current_xact_id())::text::bigint[])
        end
    from (
        select
            key_id, row_version, parked_from, oldest_id,
            job_ids || array_agg(job_id) filter (where is_admitted and kind <> {{ limit.rate }}) as job_ids,
            case when kind = {{ limit.rate }} then room_left end as tokens,
            case when is_chunk then 1 else avg(1 / greatest(cost, 0.001)) end as jobs_per_token,
            (min(array[position, price]) filter (where not is_admitted and not is_out_of_turn))[2] as refused_price,
            min(price) filter (where is_admitted) as admitted_price
        from decided
        group by key_id, row_version, parked_from, oldest_id, kind, is_chunk, job_ids, room_left
    ) as changed
    where limit_key.ctid = changed.row_version
),
starting as materialized (
    select job_id, key_ids, has_free_slot, (select leader_id from chunk where leader_id = job_id) as follows from admitted
    union all
    select unnest(ids[2:]), null, true, leader_id from chunk where leader_id in (select job_id from admitted)
),
leased as (
    update pgbroker.job as job
    {{ set_lease(case when suspicion = 0 and id in (select job_id from starting where has_free_slot) then pgbroker.clock() end) }},
        parked_reason = null,
        parked_on = null
    where id = any (array(select job_id from starting))
    returning {{ leased_columns }}
),
claimed as (
    select leased.*, key_ids, follows from leased full join starting on job_id = leased.id
)
{{ claimed_jobs((select left_behind from slots), key_ids, follows) }}
where (
    select set_config(
        'pgbroker.held_keys',
        array(
            select distinct key_id
            from decided
            where case when is_chunk then is_admitted else
                kind = {{ limit.rate }} or paused_until is not null or (room_left >= 1 and job_id in (select id from parked))
            end
        )::text,
        true
    ) || set_config(
        'pgbroker.not_admitted',
        (
            array[(select count(*) from parked), (select count(*) from fitting, slots where needs_free_slot and rank > free)]
            || array(select distinct job_type_id from parked)
        )::text,
        true
    )
) is not null;


-- name: lock_freed_keys
-- purpose: lock the keys that may have room again, including those from list_unused_tokens, for wake_parked_jobs
-- params:  key_ids bigint[], queue_ids bigint[] (also lock the keys whose next token is due for a job of these queues),
--          is_bounded boolean (see timers_from)
-- locks:   rows of limit_key by id, waited for, so this must come before any claim of the transaction
-- index:   limit_key_pkey, limit_key_due
select set_config(
    'pgbroker.held_keys',
    array(
        select found.id
        from (
            select unnest(%(key_ids)s::bigint[] || {{ passed('pgbroker.unused_keys', bigint[]) }}) as id
            union
            select due.id
            from unnest(%(queue_ids)s::bigint[]) as polled (id)
            cross join lateral (
                select id
                from pgbroker.limit_key
                where wake_queue_id = polled.id and wake_at between {{ timers_from }} and pgbroker.clock()
                order by wake_at
                limit 1000
            ) as due
            order by id
            offset 0
        ) as freed
        cross join lateral (select id {{ find_key(freed.id) }} for no key update) as found
    )::text,
    true
) is null;


-- name: wake_parked_jobs
-- purpose: make as many parked jobs pending as the held keys have room for, and set the time of each key's next token
-- params:  is_bounded boolean (whether a long transaction keeps old row versions)
-- returns: the name of each queue whose workers should poll, how many of its jobs were woken, and their IDs if the only
--          reason to poll is that they are next in their sequences
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows; the transaction holds the keys
-- index:   limit_key_pkey, job_parked
-- If line_up_tenants has given a key a line, its jobs are woken in that order.
-- A woken job holds nothing. If another job takes the room first, it is parked again and keeps its place.
-- Usage is read only for keys that may have parked jobs, have a timer, or are empty, as the key of a queue's limit is.
-- Changing a timer adds a primary key entry, which checks every old version of the row. So with is_bounded, a key with 50
-- or more tokens per second keeps a due timer for a second, and workers poll at a fixed interval meanwhile.
with held as materialized (
    select *, {{ jobs_with_room }} as jobs, {{ passed('pgbroker.lines', jsonb) }} -> id::text as line
    from (
        {{ key_usage(
            {{ passed('pgbroker.held_keys', bigint[]) }},
            key = '' or wake_at is not null or parked_from < 'infinity'
        ) }}
    ) as usage
),
first_in_line as materialized (
    select parked.id, is_sequence
    from held
    cross join lateral ({{ parked_jobs(held.id, held.parked_from) }} limit held.jobs for no key update skip locked) as parked
    where not is_sequence and line is null
    union all
    select parked.id, is_sequence
    from held
    cross join lateral (
        select locked.id
        from (select (entry ->> 0)::bigint as id from jsonb_array_elements(line) as next (entry) offset 0) as next
        cross join lateral (
            select id from (select id, parked_on from pgbroker.job where job.id = next.id offset 0 for no key update skip locked) as job
            where parked_on = held.id
        ) as locked
        limit held.jobs
    ) as parked
    where line is not null
    union all
    select head.id, is_sequence
    from held
    cross join lateral (select id from pgbroker.job where job.id = head_id and parked_on = held.id for no key update skip locked) as head
    where is_sequence and jobs > 0
),
woken as (
    update pgbroker.job
    set {{ unpark }}
    where id = any (array(select id from first_in_line))
    returning id, queue_id, case when (select bool_and(is_sequence) from first_in_line) then id end as head_id
),
timers as materialized (
    select
        row_version, wake_at as old_wake_at, wake_queue_id as old_queue_id, rate >= 50 * assumed_cost and paused_until is null as is_frequent,
        case when paused_until is not null then paused_until else
            pgbroker.clock() + make_interval(secs => least((jobs * assumed_cost + next_cost - room) / rate + 0.0005, 3600))
        end as due_at,
        case
            when rate is null and paused_until is null then null
            when scope = {{ scope.queue }} then case when jobs = 0 then target_id end
            when line is not null then (line -> held.jobs::int ->> 1)::bigint
            else (select (array_agg(queue_id))[held.jobs + 1] from ({{ parked_jobs(held.id, held.parked_from) }} limit held.jobs + 1) as parked)
        end as queue_id
    from held
    where case when is_chunk then wake_at <= pgbroker.clock() else rate is not null or wake_at is not null or paused_until is not null end
),
saved as (
    update pgbroker.limit_key
    set wake_at = case when queue_id is not null then greatest(due_at, pgbroker.clock()) end, wake_queue_id = queue_id
    from timers
    where limit_key.ctid = row_version
      and (queue_id is not null or old_wake_at is not null)
      and (
          %(is_bounded)s::boolean and is_frequent and coalesce(queue_id, old_queue_id) = old_queue_id
          and old_wake_at between pgbroker.clock() - interval '1 second' and greatest(due_at, pgbroker.clock())
      ) is not true
)
select
    (select name from pgbroker.queue where queue.id = queue_id), sum(jobs)::bigint,
    case when count(head_id) = count(*) then array_agg(head_id) end
from (
    select queue_id, 1 as jobs, head_id from woken
    union all
    select queue_id, 0, null from timers where queue_id <> old_queue_id
    union all
    select target_id, 0, null from held where scope = {{ scope.queue }} and kind = {{ limit.concurrency }} and jobs > 0
) as news
where {{ note_pending_jobs(array(select id from woken)) }}
group by queue_id;


-- name: read_poll_status
-- purpose: read the data that a worker needs to plan its next poll of a queue, after a claim in the same transaction
-- params:  queue_id bigint, is_bounded boolean (see timers_from)
-- returns: whether the queue is fair, how many jobs the claim handed over, the seconds until a token is due for one of the
--          queue's jobs (or null), and an array from admit_jobs: how many jobs were parked, how many need a free slot,
--          and the job types of the parked ones; the seconds that the claim took, and the first claim_order that it
--          found (see lease_candidates)
-- index:   limit_key_due
select
    (select is_fair from pgbroker.queue where id = %(queue_id)s::bigint),
    cardinality({{ passed('pgbroker.limited_jobs', bigint[]) }}),
    (
        select date_part('epoch', wake_at - pgbroker.clock())
        from pgbroker.limit_key
        where wake_queue_id = %(queue_id)s::bigint and wake_at >= {{ timers_from }}
        order by wake_at
        limit 1
    ),
    {{ passed('pgbroker.not_admitted', bigint[]) }},
    coalesce(({{ passed('pgbroker.claim_seconds', float8[]) }})[1], 0),
    {{ passed('pgbroker.first_orders', jsonb) }};


-- name: find_awaited_keys
-- purpose: list the next keys that have parked jobs
-- params:  after bigint, batch bigint
-- returns: their IDs in order, the IDs of those that have room for a parked job, and of the limits among these that no
--          claim has used for two seconds
-- index:   job_parked
with recursive waited_for (id) as (
    select %(after)s::bigint
    union all
    select (
        select parked_on
        from pgbroker.job
        where state = {{ job.parked }} and parked_on > waited_for.id
        order by parked_on
        limit 1
    )
    from waited_for
    where id is not null
),
seen as materialized (
    select id from waited_for where id > %(after)s::bigint limit %(batch)s::bigint
)
select
    array(select id from seen),
    coalesce(array_agg(id), '{}'),
    coalesce(array_agg(id) filter (where not is_sequence and used_at < pgbroker.clock() - interval '2 seconds'), '{}')
from (
    {{ key_usage(array(select id from seen), true) }}
) as usage
where room >= next_cost
  and (not is_sequence or (select parked_on from pgbroker.job where job.id = head_id) = usage.id);


-- name: wake_misplaced_jobs
-- purpose: wake the parked jobs of unused keys, and of each key whose first parked job no longer needs it or was moved
--          below the key's lower bounds
-- params:  key_ids bigint[], unused_ids bigint[], batch bigint
-- returns: queue name, count
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_parked
-- A key's room stays unused when no worker is free for the jobs that were woken, for example because their queue has none.
-- Waking more takes those jobs out of the way of the others. Those that still have to wait are parked again by a claim.
with outdated as materialized (
    select waited_for.id, first.claim_order
    from unnest(%(key_ids)s::bigint[]) as waited_for (id)
    cross join lateral ({{ parked_jobs(waited_for.id, '-infinity') }} limit 1) as first
    where waited_for.id = any (%(unused_ids)s::bigint[])
       or waited_for.id <> all (array(select key_id from ({{ job_keys(array[first.id]) }}) as keys))
       or (
           select first.claim_order < parked_from or first.id < first_job_id
           {{ find_key(waited_for.id) }}
       )
),
misplaced as materialized (
    select parked.id
    from outdated
    cross join lateral ({{ parked_jobs(outdated.id, outdated.claim_order) }} limit %(batch)s::bigint for no key update skip locked) as parked
    limit %(batch)s::bigint
),
woken as (
    update pgbroker.job
    set {{ unpark }}
    where id = any (array(select id from misplaced))
    returning queue_id
)
select (select name from pgbroker.queue where queue.id = queue_id), count(*) from woken group by queue_id;


-- name: prune_limit_keys
-- purpose: delete the keys in one range of IDs that hold nothing and have not been used for a while
-- params:  after bigint, batch bigint, idle_seconds float8
-- returns: how many were deleted, and the last key scanned (null if there are no more)
-- locks:   rows of limit_key, skipping locked rows
-- index:   limit_key_pkey
-- A transaction that changes a key after this statement's snapshot also sets used_at, which is checked under the lock.
with seen as materialized (
    select id from pgbroker.limit_key where id > %(after)s::bigint order by id limit %(batch)s::bigint
),
idle as materialized (
    select id
    from (
        {{ key_usage(array(select id from seen), true) }}
    ) as usage
    where cardinality(job_ids) = 0
      and (rate is null or room >= burst) and paused_until is null
      and (select job.id from pgbroker.job where state = {{ job.parked }} and parked_on = usage.id order by claim_order, job.id limit 1) is null
),
deleted as (
    delete from pgbroker.limit_key
    where id = any (
        array(
            select id
            from pgbroker.limit_key
            where id = any (array(select id from idle))
              and used_at <= pgbroker.clock() - make_interval(secs => %(idle_seconds)s::float8)
            for update skip locked
        )
    )
    returning id
)
select (select count(*) from deleted), (select max(id) from seen having count(*) = %(batch)s::bigint);
