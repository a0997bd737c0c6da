-- Whether the row named "job_key" is held: its period is not over, or it is not an idempotency key and its job can still run.
(
    job_key.job_id is not null and (
        job_key.held_until > pgbroker.clock()
        or job_key.request is null and exists (
            select from pgbroker.job
            where job.id = job_key.job_id and (job.state = {{ job.running }} or job.expires_at > pgbroker.clock())
            offset 0
        )
    )
)
