-- purpose: lock the open and half-open breakers that need to be evaluated
-- params:  batch bigint
-- returns: id, name, state, queue_id (or null), job_type_ids, probe_count, probe_ids, changed_at, whether its open
--          period is over, whether its probes are overdue, whether no process has declared it for three hours
-- moves:
-- locks:   the breakers' rows, skipping locked rows
-- index:   breaker_tripped
-- Open breakers come first, because evaluating one changes its state. The rest are in random order, so that none
-- starves.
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
