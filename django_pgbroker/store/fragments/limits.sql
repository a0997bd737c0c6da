-- Shared fragments for the keys of limits and sequences.


-- fragment: assumed_cost
-- A guess at the cost of each job that is parked on the row "limit_key".
greatest(coalesce(mean_cost, next_cost), 0.001)


-- fragment: catch_up_seconds
-- How late a poll may be without losing tokens of the row "job_limit", besides the time that its burst takes to refill.
-- Behind a transaction pooler, which plans every statement anew, or under load, a poll cycle can take over 100 ms. So a
-- bucket lasts for 250 ms, unless that costs more than 2% of the period.
greatest(least(0.25 - job_limit.burst * job_limit.per_seconds / job_limit.maximum, 0.02 * job_limit.per_seconds), 0.02)


-- fragment: find_key
-- The FROM clause that finds the row of limit_key with the ID $1.
-- A long transaction keeps every old version of the row. The newest is normally the last in the index, so this reads
-- backward and stops there. With "=", the planner would ignore the order.
from pgbroker.limit_key where limit_key.id between $1 and $1 order by limit_key.id desc limit 1


-- fragment: has_parked_leader
-- Whether the first job of the next chunk of the row "limit_key" is waiting for a limit.
(
    select parked_on > 0 and parked_on <> limit_key.id and queue_id = limit_key.wake_queue_id
    from pgbroker.job
    where job.id = limit_key.leader_id
) is true


-- fragment: job_keys
-- The keys that the jobs in the bigint[] $1 need, one row per job and key: job_id, position (in $1), key_id, limit_id (null
-- for a sequence), tenant_id (null if tenants share the key), key and cost.
-- A tenant's own limit replaces the limit of the same kind for every tenant. Each "exists" runs once and saves a
-- probe per job. A negative limit_id is the key on which jobs wait for their chunk (see chunks.sql).
select
    job.id as job_id, wanted.position,
    coalesce({{ key_id(needed.limit_id, coalesce(needed.tenant_id, 0), needed.key) }}, job.sequence_id) as key_id,
    needed.*
from unnest($1) with ordinality as wanted (id, position)
cross join lateral (
    select id, tenant_id, queue_id, job_type_id, sequence_id from pgbroker.job where id = wanted.id offset 0
) as job
cross join lateral (
    select
        limit_id, case when is_per_tenant then job.tenant_id end as tenant_id,
        case when limit_id < 0 then job.queue_id || ':' else '' end || {{ limit_key_text(given) }} as key,
        case when jsonb_typeof(given -> cost_argument) = 'number' or (
            given -> 'pgbroker.types' ->> cost_argument = 'decimal'
            and given ->> cost_argument ~ '^-?[0-9]{1,99}([.][0-9]{1,99})?(E[+-][0-9]{1,2})?$'
        ) then
            round(least(greatest((given ->> cost_argument)::numeric, 0), 1e9), 6)
        else cost end::float8 as cost
    from pgbroker.limit_job_type
    cross join lateral (
        select case when {{ reads_arguments }} then
            defaults || (select {{ limit_arguments }} from pgbroker.job_payload where job_id = job.id)
        end as given
        offset 0
    ) as payload
    where job_type_id = job.job_type_id and (limit_id > 0 or job.sequence_id is null)
    union all
    select id, null, '', 1
    from pgbroker.job_limit
    where scope = {{ scope.queue }} and target_id = job.queue_id
      and exists (select from pgbroker.job_limit where scope = {{ scope.queue }})
    union all
    select id, job.tenant_id, '', 1
    from pgbroker.job_limit
    where scope = {{ scope.tenant }} and target_id = any (array[0, job.tenant_id]) and kind <> {{ limit.weight }}
      and exists (select from pgbroker.job_limit where scope = {{ scope.tenant }})
      and (
          target_id = job.tenant_id
          or (
              select own.id from pgbroker.job_limit as own
              where own.scope = {{ scope.tenant }} and own.target_id = job.tenant_id and own.kind = job_limit.kind
          ) is null
      )
    union all
    select null, job.tenant_id, coalesce((select headers ->> 'pgbroker.sequence' from pgbroker.job_payload where job_id = job.id), ''), 1
    where job.sequence_id is not null
) as needed


-- fragment: jobs_with_room
-- How many parked jobs to wake for a row of key_usage. The last of them only needs next_cost, and can leave a debt.
case when room < next_cost then 0 else least(1 + floor((room - next_cost) / assumed_cost), 1000)::bigint end


-- fragment: key_id
-- The ID of a row of limit_key, which is a positive hash. It is null if the key is null.
-- $1: the limit's ID, or 0 for a sequence, $2: the tenant's ID, or 0 if tenants share the key, $3: the key
hashtextextended(($1)::text || ':' || ($2)::text || ':' || ($3), 0) & 9223372036854775807


-- fragment: key_usage
-- The usage of the keys in the bigint[] $1 that match the condition $2. A key whose limit was removed has unlimited room.
-- kind is 0 for a sequence. room is the number of free slots or tokens, and burst the most tokens that a job waits for.
-- A bucket holds 20 ms of tokens beyond its burst, so that a late poll loses none, and the period is 20 ms longer to pay
-- for them. While it is in use, that time is catch_up_seconds. abs() keeps a clock that was set back from freezing it.
-- A paused key has no room, even for a job that costs nothing, and its bucket starts again with one token.
-- A chunk's key has room for one job whenever gather_chunk should look at it again.
-- parked_from is a lower bound for parked_jobs, and oldest_id is the lowest ID in a sequence.
select
    limit_key.id, coalesce(job_limit.kind, 0) as kind, job_limit.scope, job_limit.target_id, running.job_ids,
    bucket.rate, coalesce(job_limit.burst, 1) as burst, case when limit_id < 0 then 1 else next_cost end as next_cost,
    {{ assumed_cost }} as assumed_cost, wake_at, wake_queue_id,
    least(case
        when limit_id is null then 1 - cardinality(running.job_ids)
        when job_limit.kind = {{ limit.concurrency }} then job_limit.maximum - cardinality(running.job_ids)
        when job_limit.kind = {{ limit.rate }} then least(
            job_limit.burst + bucket.rate * case
                when tokens is not null and used_at > pgbroker.clock() - interval '1 second' then {{ catch_up_seconds }}
                else 0.02
            end,
            tokens + bucket.rate * abs(date_part('epoch', pgbroker.clock() - used_at))
        )
        when limit_id < 0 then ((wake_at > pgbroker.clock() or {{ has_parked_leader }}) is not true)::int
        else 'infinity'
    end::float8, case
        when paused_until > pgbroker.clock() then -0.000001
        else 1 + bucket.rate * date_part('epoch', pgbroker.clock() - paused_until)
    end) as room,
    limit_id is null as is_sequence, (limit_id < 0) is true as is_chunk,
    case when paused_until > pgbroker.clock() then paused_until end as paused_until,
    case when oldest.id is not null then {{ sequence_head(limit_key.id, oldest.id) }} end as head_id,
    used_at, row_version, parked_from, oldest.id as oldest_id
from unnest($1) as wanted_key (id)
cross join lateral (select ctid as row_version, * {{ find_key(wanted_key.id) }}) as limit_key
left join lateral (select * from pgbroker.job_limit where job_limit.id = limit_id offset 0) as job_limit on true
cross join lateral (select {{ refill_rate }} as rate) as bucket
cross join lateral (
    select {{ running_jobs }} as job_ids
    offset 0
) as running
cross join lateral (select case when limit_id is null then {{ oldest_in_sequence }} end as id offset 0) as oldest
where $2


-- fragment: key_value
-- The text of an argument in a limit's key. As in domain/typed/identity.py, numbers and decimals lose their trailing zeros,
-- and times are in UTC, at any depth. The patterns only let through text that can be cast, so no payload can break a claim.
-- $1: the value as jsonb, $2: its stored type, or null
case
    when jsonb_typeof($1) = 'string' and (($2)::text ~ '"(decimal|datetime)"') is not true then ($1) #>> '{}'
    when translate(($1)::text, '.:E-', '') = ($1)::text then ($1) #>> '{}'
    else (
        select btrim(string_agg(
            case
                when token[1] ~ '^"?-?[0-9]{1,99}([.][0-9]{1,99})?(E[+-][0-9]{1,2})?"?$' and token[1] ~ '[-.E]' then
                    replace(token[1], btrim(token[1], '"'), trim_scale(btrim(token[1], '"')::numeric)::text)
                when token[1] ~ (
                    '^"[1-8][0-9]{3}-(0[1-9]|1[0-2])-[0-3][0-9]T[0-2][0-9](:[0-5][0-9]){2}([.][0-9]{6})?'
                    '(Z|[+-][0-2][0-9](:[0-5][0-9]){1,2})"$'
                ) then
                    '"' || to_char(
                        (substr(token[1], 2, 7) || '-01')::timestamp + make_interval(days => substr(token[1], 10, 2)::int - 1)
                            + substr(token[1], 13, 8)::interval
                            - coalesce(substring(substr(token[1], 21) from '[+-][0-9:]+'), '00:00')::interval,
                        'YYYY-MM-DD"T"HH24:MI:SS'
                    ) || coalesce(substring(token[1] from '[.][0-9]+'), '') || '+00:00"'
                else token[1]
            end,
            '' order by token_number
        ), '"')
        from regexp_matches(($1)::text, E'"(?:[^"\\\\]|\\\\.)*"|[-0-9.]+|[^-0-9."]+', 'g')
            with ordinality as tokens (token, token_number)
    )
end


-- fragment: limit_arguments
-- The arguments that limits read from a payload row. For an older version, a worker stores the upcast values in a header.
(arguments || coalesce(headers -> 'pgbroker.upcast' -> version::text, '{}'))


-- fragment: limit_key_text
-- The key that a row of limit_job_type gives a job. $1: the defaults merged with the job's arguments
format(key_pattern, variadic array(
    select {{ key_value($1 -> argument, $1 -> 'pgbroker.types' -> argument) }}
    from (select jsonb_array_elements_text(key_arguments) as argument) as key_parts
))


-- fragment: needed_keys
-- The FROM item "needed": the keys that the handed-over jobs need, in order. See lock_job_keys and check_turns.
unnest(
    {{ passed('pgbroker.needed_by', bigint[]) }},
    {{ passed('pgbroker.needed_keys', bigint[]) }},
    {{ passed('pgbroker.needed_costs', float8[]) }},
    {{ passed('pgbroker.out_of_turn', boolean[]) }}
) with ordinality as needed (job_id, key_id, cost, is_behind_tenant, position)


-- fragment: next_transaction_id
-- No transaction from this ID on is visible to the statement.
(select pg_snapshot_xmax(pg_current_snapshot())::text::bigint)


-- fragment: oldest_in_sequence
-- The lowest ID among the jobs of the sequence in the row "limit_key", without reading the entries of its finished jobs.
-- Only a transaction that hadn't committed when first_job_id was saved can have added a lower ID, by committing late or
-- with a redrive. Transaction IDs from the future come from a dump of another server.
case when next_transaction_id <= {{ next_transaction_id }} then least(
    (select member.id {{ sequence_members(limit_key.id, first_job_id) }} order by member.sequence_id, member.id limit 1),
    (
        select min(late.id)
        from (
            select next_transaction_id, 9223372036854775807
            union all
            select open_id, open_id from unnest(open_transaction_ids) as open_id
        ) as unseen (first_id, last_id)
        cross join lateral (
            select member.id
            from pgbroker.job as member
            where member.sequence_id = limit_key.id and transaction_id between first_id and last_id and member.id < first_job_id
            order by transaction_id
            offset 0
        ) as late
    )
) else
    (select member.id {{ sequence_members(limit_key.id, 0) }} order by member.sequence_id, member.id limit 1)
end


-- fragment: is_parked_on
-- Whether the row "job" is parked on the key $1, from the claim_order $2. Jobs of paused queues can't use a slot.
state = {{ job.parked }} and parked_on = $1 and claim_order >= $2
and queue_id <> all (array(select queue.id from pgbroker.queue where paused_at is not null))


-- fragment: parked_jobs
-- The jobs that are parked on the key $1, from the claim_order $2, in claim order.
select id, claim_order, queue_id, fair_tenant_id
from pgbroker.job
where {{ is_parked_on($1, $2) }}
order by claim_order, id


-- fragment: reads_arguments
-- Whether a row of limit_job_type takes a job's key or cost from its arguments.
(key_arguments <> '[]' or cost_argument is not null)


-- fragment: refill_rate
-- The tokens per second of the row "job_limit". key_usage explains the longer period.
job_limit.maximum / (job_limit.per_seconds + {{ catch_up_seconds }})


-- fragment: running_jobs
-- The IDs of the jobs that use the row "limit_key" now.
array(select job.id from pgbroker.job where job.id = any (limit_key.job_ids) and lease_token is not null)


-- fragment: sequence_head
-- The ID of the first unfinished job of the sequence $1, from the ID $2. A blocked callback doesn't count: it is older
-- than its group's members.
(
    select member.id
    {{ sequence_members($1, $2) }}
      and (member.unmet = 0 or (select count(callback) from pgbroker.job_dependency where job_id = member.id) = 0)
    order by member.sequence_id, member.id
    limit 1
)


-- fragment: sequence_members
-- The jobs of the sequence $1, from the ID $2. With "=", the planner could walk the primary key instead.
from pgbroker.job as member
where (member.sequence_id, member.id) >= ($1, $2) and member.sequence_id <= $1


-- fragment: tenant_weight
-- The weight of the tenant with the ID $1.
coalesce(
    (select maximum from pgbroker.job_limit where scope = {{ scope.tenant }} and target_id = $1 and kind = {{ limit.weight }}),
    (select maximum from pgbroker.job_limit where scope = {{ scope.tenant }} and target_id = 0 and kind = {{ limit.weight }}),
    {{ default_weight }}
)::float8
