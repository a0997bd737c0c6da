-- The SET clause that leases a job to the worker. $1: the value of started_at
-- The random part of a token fills the gap between two values of the sequence, which a restore can set back.
set state = {{ job.running }},
    attempt = attempt + 1,
    lease_token = nextval('pgbroker.lease_token_seq') + (random() * 1048575)::bigint,
    leased_at = pgbroker.clock(),
    lease_expires_at = pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second',
    started_at = $1,
    worker_id = %(worker_id)s::bigint
