-- purpose: bring a breaker from one state into another, and write it down
-- params:  breaker_id bigint, from_state, to_state smallint, actor text (null: the breaker itself), reason text (or null),
--          stays boolean (an open one stays open until it is closed by hand), probe_ids bigint[]
-- returns: id; no row when it is not in that state any more
-- moves:
-- locks:   the breaker's row
-- index:   breaker_pkey
-- One that closes has counted nothing yet.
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
