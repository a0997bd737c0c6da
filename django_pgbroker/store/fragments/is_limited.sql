-- Whether job_keys would return a key for the row "job". Each subquery runs once per statement.
(
    sequence_id is not null
    or job_type_id in (select job_type_id from pgbroker.limit_job_type)
    or queue_id in (select target_id from pgbroker.job_limit where scope = {{ scope.queue }})
    or tenant_id in (select target_id from pgbroker.job_limit where scope = {{ scope.tenant }} and kind <> {{ limit.weight }})
    or exists (select from pgbroker.job_limit where scope = {{ scope.tenant }} and target_id = 0 and kind <> {{ limit.weight }})
)
