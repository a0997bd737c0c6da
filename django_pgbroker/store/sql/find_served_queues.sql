-- purpose: list the queues that have a live worker and are neither paused nor held by their circuit breaker
-- params:
-- returns: name
-- moves:
-- locks:   none
-- index:
select name
from pgbroker.queue
where paused_at is null
  and exists (
      select from pgbroker.worker
      where stopped_at is null and jsonb_exists(queues, queue.name) and not jsonb_exists(paused_queues, queue.name)
  )
  and not exists (select from pgbroker.breaker where state > {{ breaker.closed }} and queue_id = queue.id)
order by name
