-- purpose: add a worker's failure and success counts to breakers, and open those that reach their threshold
-- params:  ids bigint[] (sorted, unique), and by the same position: failures bigint[], successes bigint[]
-- returns: id, name, whether this opened it, the reason; no row for a breaker that is locked or deleted
-- moves:
-- locks:   breaker rows by id, skipping locked rows; the worker keeps those counts and retries
-- index:   breaker_pkey
-- The sliding window has two halves, the current and the previous one. Late counts go to the half in which they arrive.
-- Nothing is counted while a breaker is open or half-open, because maintenance evaluates its probes instead.
with held as materialized (
    select
        *,
        pgbroker.clock() - window_began_at >= window_seconds / 2 * interval '1 second' as is_half_over,
        pgbroker.clock() - window_began_at >= window_seconds * interval '1 second' as is_over,
        (%(failures)s::bigint[])[array_position(%(ids)s::bigint[], id)] as failures,
        (%(successes)s::bigint[])[array_position(%(ids)s::bigint[], id)] as successes
    from pgbroker.breaker
    where id = any (%(ids)s::bigint[])
    order by id
    for no key update skip locked
),
rolled as materialized (
    select
        id, state, failures, failure_count, failure_share, window_seconds, open_seconds,
        case
            when is_over then pgbroker.clock()
            when is_half_over then window_began_at + window_seconds / 2 * interval '1 second'
            else window_began_at
        end as began_at,
        case when is_over then 0 when is_half_over then window_failures else before_failures end as before_failures,
        case when is_over then 0 when is_half_over then window_successes else before_successes end as before_successes,
        case when is_half_over then 0 else window_failures end + failures as now_failures,
        case when is_half_over then 0 else window_successes end + successes as now_successes
    from held
),
judged as materialized (
    select
        *,
        state = {{ breaker.closed }}
            and failures > 0
            and before_failures + now_failures >= failure_count
            and before_failures + now_failures
                >= failure_share * (before_failures + now_failures + before_successes + now_successes) as opens,
        concat(
            before_failures + now_failures, ' of ',
            before_failures + now_failures + before_successes + now_successes, ' calls failed within ',
            window_seconds, ' s'
        ) as reason
    from rolled
),
counted as (
    update pgbroker.breaker as breaker
    set window_began_at = judged.began_at,
        window_failures = judged.now_failures,
        window_successes = judged.now_successes,
        before_failures = judged.before_failures,
        before_successes = judged.before_successes,
        state = case when judged.opens then {{ breaker.open }} else {{ breaker.closed }} end,
        changed_at = case when judged.opens then pgbroker.clock() else breaker.changed_at end,
        changed_by = case when judged.opens then null else breaker.changed_by end,
        change_reason = case when judged.opens then judged.reason else breaker.change_reason end,
        probes_at = case when judged.opens then pgbroker.clock() + judged.open_seconds * interval '1 second' end,
        probe_ids = '{}'
    from judged
    where breaker.id = judged.id and judged.state = {{ breaker.closed }}
    returning breaker.id
),
noted as (
    insert into pgbroker.breaker_change (breaker_id, from_state, to_state, reason)
    select id, {{ breaker.closed }}, {{ breaker.open }}, reason
    from judged
    where opens
)
select id, (select name from pgbroker.breaker where breaker.id = judged.id), opens, reason
from judged
