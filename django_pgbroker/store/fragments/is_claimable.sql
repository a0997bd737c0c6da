-- Whether this worker can take the row "job" from the queue. It reads the CTE of claim_gate.
-- $1: its payload version, or null if the caller checks it later
queue_id = %(queue_id)s::bigint
and state = {{ job.pending }}
and expires_at > pgbroker.clock()
and job_type_id = any ((select open_types from gate)::bigint[])
and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
and (select cardinality(open_types) > 0 from gate)
and suspicion <= %(most_suspicion)s::bigint
and {{ is_known_version($1) }}
