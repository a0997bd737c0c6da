-- The ageing interval, in seconds, of the queue of the row named "job".
(select ageing_seconds from pgbroker.queue where queue.id = job.queue_id)
