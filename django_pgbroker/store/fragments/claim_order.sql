-- A job's position in its queue: each point of priority moves it ahead by the queue's ageing interval.
-- $1: when the job becomes available, $2: its priority, $3: the queue's ageing_seconds
($1) - make_interval(secs => ($2) * ($3))
