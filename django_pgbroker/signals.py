"""Django signals for the lifecycle of a job.

`sender` is the job type, or `None` if it isn't registered in this process. Every receiver gets the keyword arguments
`job_id`, `job_type` (the name), `queue`, `tenant` (`None` for `job_lost` unless `TENANCY` is on) and `attempt`.
Signals about an outcome, except `job_lost`, also pass `outcome`, `reason`, `error` (or `None`) and `run_seconds`.

Signals about an outcome are sent after it is committed, from a separate thread, and at most once. They can be lost
if the process dies or receivers are too slow. Query the job history when you can't afford to miss an event.
"""

from django.dispatch import Signal

#: Sent after the insert, inside the caller's transaction. `attempt` is 0. Also passes `using`, the database alias.
job_enqueued = Signal()

#: Sent in the handler's thread or task, just before the handler starts.
job_started = Signal()

#: Sent when a job completes.
job_succeeded = Signal()

#: Sent when an attempt fails or times out, before `job_retried` or `job_dead`.
job_failed = Signal()

#: Sent when a failed job will be retried. Also passes `delay_seconds`.
job_retried = Signal()

#: Sent when a job becomes a dead letter.
job_dead = Signal()

#: Sent when a running job is cancelled. Also passes `by_handler`: whether its handler raised `Cancel`.
job_cancelled = Signal()

#: Sent when a job is reclaimed after its lease expired. Also passes `next_state` and `worker_id`.
job_lost = Signal()
