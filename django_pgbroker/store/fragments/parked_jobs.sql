-- The jobs that are parked on the key $1, in the order in which they are woken. Jobs of paused queues can't use a slot.
select id, claim_order, queue_id
from pgbroker.job
where state = {{ job.parked }} and parked_on = $1
  and queue_id <> all (array(select queue.id from pgbroker.queue where paused_at is not null))
order by claim_order, id
