-- purpose: lock a worker to send it a control command; its heartbeats skip the row meanwhile
-- params:  worker_id bigint
-- returns: name, stop reason (null: running), queues (JSON object or array), whether to drain, whether to stop, the
--          requested concurrency (null: as at startup), paused queues (JSON array); no row if it doesn't exist
-- moves:
-- locks:   the worker's row
-- index:   worker_pkey
select
    name, case when stopped_at is not null then coalesce(stop_reason, 'stopped') end, queues,
    drain_requested_at is not null, stop_requested_at is not null, ordered_concurrency, paused_queues
from pgbroker.worker
where id = %(worker_id)s::bigint
for no key update;
