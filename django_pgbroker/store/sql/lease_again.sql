-- purpose: lease interrupted jobs again for run_jobs(deliver_twice=True), without admitting them against their limits
-- params:  ids bigint[], lease_seconds float8, worker_id bigint
-- returns: one ClaimedJob per row, unordered
-- moves:   pending -> running
-- locks:   job rows
-- index:   job_pkey
with claimed as (
    {{ lease_jobs(id = any (%(ids)s::bigint[]) and state = {{ job.pending }}, pgbroker.clock()) }}
)
{{ claimed_jobs(0, null) }}
