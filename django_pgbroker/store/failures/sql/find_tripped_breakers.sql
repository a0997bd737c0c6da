-- purpose: breakers that are not closed and want a decision, held while the gatekeeper decides about them
-- params:  batch bigint
-- returns: id, name, state, queue_id (or null), job_type_ids, probe_count, probe_ids, changed_at, whether an open one is to
--          let probes through, whether its probes were chosen long ago, whether no code has declared it for hours
-- moves:
-- locks:   those breaker rows, skipping rows that an operator or a worker holds
-- index:   breaker_tripped
-- Those whose time is over come first, as each becomes half-open by that; of the others everyone's turn comes by chance.
select
    id, name, state, queue_id, job_type_ids, probe_count, probe_ids, changed_at,
    coalesce(probes_at <= pgbroker.clock(), false),
    state = {{ breaker.half_open }} and window_began_at < pgbroker.clock() - greatest(open_seconds, 10) * interval '1 second',
    declared_at < pgbroker.clock() - interval '3 hours'
from pgbroker.breaker
where state > {{ breaker.closed }}
  and (state = {{ breaker.half_open }} or probes_at <= pgbroker.clock() or declared_at < pgbroker.clock() - interval '3 hours')
order by state, random()
limit %(batch)s::bigint
for no key update skip locked
