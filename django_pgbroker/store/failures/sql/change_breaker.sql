-- purpose: change a breaker's state and record the change
-- params:  breaker_id bigint, from_state, to_state smallint, actor text (null: automatic), reason text (or null), stays
--          boolean (keep it open until it is closed manually), probe_ids bigint[]
-- returns: id; no row if it is no longer in from_state
-- moves:
-- locks:   the breaker's row
-- index:   breaker_pkey
-- Closing a breaker resets its counters.
with changed as (
    update pgbroker.breaker
    set state = %(to_state)s::smallint,
        changed_at = pgbroker.clock(),
        changed_by = %(actor)s::text,
        change_reason = %(reason)s::text,
        probes_at = case when %(to_state)s::smallint = {{ breaker.open }} and not %(stays)s::boolean then
            pgbroker.clock() + open_seconds * interval '1 second'
        end,
        probe_ids = %(probe_ids)s::bigint[],
        window_began_at = pgbroker.clock(),
        window_failures = case when %(to_state)s::smallint = {{ breaker.closed }} then 0 else window_failures end,
        window_successes = case when %(to_state)s::smallint = {{ breaker.closed }} then 0 else window_successes end,
        before_failures = case when %(to_state)s::smallint = {{ breaker.closed }} then 0 else before_failures end,
        before_successes = case when %(to_state)s::smallint = {{ breaker.closed }} then 0 else before_successes end
    where id = %(breaker_id)s::bigint and state = %(from_state)s::smallint
    returning id
)
insert into pgbroker.breaker_change (breaker_id, from_state, to_state, actor, reason)
select id, %(from_state)s::smallint, %(to_state)s::smallint, %(actor)s::text, %(reason)s::text
from changed
returning breaker_id
