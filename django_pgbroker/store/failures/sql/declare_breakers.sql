-- purpose: create or update the breakers that the code declares, keeping their state and counters
-- params:  breakers text (a JSON array of objects: name, queue, job_types, failures, share, window_seconds,
--          open_seconds, probes)
-- returns: id, name, window_seconds, queue_id (or null), job_type_ids of each
-- moves:
-- locks:   breaker rows by name, so that workers that start together don't deadlock
-- index:   breaker_name_key
insert into pgbroker.breaker as breaker (
    name, queue_id, job_type_ids, failure_count, failure_share, window_seconds, open_seconds, probe_count
)
select
    name,
    (select id from pgbroker.queue where queue.name = given.queue),
    array(select id from pgbroker.job_type where job_type.name = any (given.job_types) order by id),
    failures, share, window_seconds, open_seconds, probes
from jsonb_to_recordset(%(breakers)s::jsonb) as given (
    name text, queue text, job_types text[], failures int, share float8, window_seconds float8, open_seconds float8,
    probes smallint
)
order by name
on conflict (name) do update
set queue_id = excluded.queue_id,
    job_type_ids = excluded.job_type_ids,
    failure_count = excluded.failure_count,
    failure_share = excluded.failure_share,
    window_seconds = excluded.window_seconds,
    open_seconds = excluded.open_seconds,
    probe_count = excluded.probe_count,
    declared_at = pgbroker.clock()
returning id, name, window_seconds, queue_id, job_type_ids
