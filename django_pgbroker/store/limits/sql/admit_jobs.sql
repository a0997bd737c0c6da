-- purpose: lease the handed-over jobs that fit on all their keys, and park those that wait for a full key
-- params:  lease_seconds float8, worker_id bigint
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running | parked
-- locks:   nothing new; the claim holds the jobs, and lock_job_keys the keys
-- index:   job_pkey, limit_key_pkey
-- A job is parked only on a key that this transaction has locked, so the next transaction to free the key will see it.
-- Any other job stays pending. That includes a job behind its queue's own limit, which delays nothing that could run.
-- The keys that are passed on to wake_parked_jobs need a timer, or have room that a job could not use.
with held as materialized (
    select usage.*, first.claim_order as first_parked_order, first.id as first_parked_id
    from (
        {{ key_usage(limit_key.id = any ({{ passed('pgbroker.held_keys', bigint[]) }})) }}
    ) as usage
    left join lateral (
        select * from ({{ parked_jobs(usage.id) }} limit 1) as parked where usage.kind = {{ limit.rate }} offset 0
    ) as first on true
),
demand as materialized (
    select
        needed.*, kind, scope, room, job_ids, next_cost, held.id is not null as is_held, least(cost, burst) as price,
        sum(cost) over (partition by key_id order by position) - cost as cost_ahead,
        case
            when is_sequence then job_id <> head_id
            -- Otherwise new, cheap jobs could take every token from an expensive one.
            when first_parked_id is not null then
                ((select claim_order from pgbroker.job where job.id = job_id), job_id) > (first_parked_order, first_parked_id)
            else false
        end as is_out_of_turn
    from unnest(
        {{ passed('pgbroker.needed_by', bigint[]) }},
        {{ passed('pgbroker.needed_keys', bigint[]) }},
        {{ passed('pgbroker.needed_costs', float8[]) }}
    ) with ordinality as needed (job_id, key_id, cost, position)
    -- A full join can't become a nested loop, whatever the estimates.
    full join held on held.id = key_id
),
fitting as materialized (
    select
        job_id, row_number() over (order by min(position)) as rank,
        array_agg(key_id) filter (where kind <> {{ limit.rate }}) as key_ids,
        bool_or(kind = {{ limit.rate }}) as needs_free_slot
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
    returning id, job_type_id
),
-- Every row exists. Unlike an update with a join, this always finds them by their primary key.
saved as (
    insert into pgbroker.limit_key (id, key, job_ids, tokens, next_cost)
    select
        key_id, '',
        job_ids || array_agg(job_id) filter (where is_admitted and kind <> {{ limit.rate }}),
        case when kind = {{ limit.rate }} then room_left end,
        coalesce((min(array[position, price]) filter (where not is_admitted and not is_out_of_turn))[2], next_cost)
    from decided
    group by key_id, kind, job_ids, room_left, next_cost
    on conflict (id) do update
    set job_ids = excluded.job_ids, tokens = excluded.tokens, next_cost = excluded.next_cost, used_at = pgbroker.clock()
),
leased as (
    {{ lease_jobs(
        id = any (array(select job_id from admitted)),
        case when suspicion = 0 and id in (select job_id from admitted where has_free_slot) then pgbroker.clock() end
    ) }}
),
claimed as (
    select leased.*, key_ids from leased full join admitted on job_id = leased.id
)
{{ claimed_jobs((select left_behind from slots), key_ids) }}
where (
    select set_config(
        'pgbroker.held_keys',
        array(
            select distinct key_id
            from decided
            where kind = {{ limit.rate }} or (room_left >= 1 and job_id in (select id from parked))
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
) is not null
