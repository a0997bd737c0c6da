-- Shared fragments for claiming jobs and fencing writes to them, and the statement is_registered.
-- left_behind is explained in store/claim.sql.


-- fragment: claimed_columns
-- The fields of a ClaimedJob, from a leased job and the row "payload". $1: left_behind, $2: key_ids, $3: follows
-- A restore can give the ID of a job or a tenant to a new one, so the job's creation time and the tenant's name are included.
-- The first tenant's name is looked up once per statement instead of once per job.
-- Snoozes and redrives change available_at, so first_run is null for every job that has an execution.
id, lease_token, job_type_id, tenant_id, queue_id, attempt, max_attempts, priority, timeout_seconds, interruptions,
snoozes, deaths, run_group_id,
date_part('epoch', claim_order) as claim_order,
date_part('epoch', deadline_at) as deadline_at,
started_at is not null as has_begun,
payload.version,
payload.arguments,
payload.headers,
payload.correlation_id,
date_part('epoch', clock_timestamp() - pgbroker.clock()) as claim_seconds,
$1 as left_behind,
case when created_at > coalesce((select plain_keys_until from pgbroker.installation where id = 1), '-infinity') then
    (date_part('epoch', created_at) * 1000000)::bigint
        # coalesce((select key_salt from pgbroker.installation where id = 1), 0)
end as key_suffix,
case when tenant_id = 1 then (select name from pgbroker.tenant where tenant.id = 1)
    else (select name from pgbroker.tenant where tenant.id = tenant_id)
end as tenant_name,
suspicion,
($2)::bigint[] as key_ids,
($3)::bigint as follows,
case when payload.headers is not null and available_at = created_at and (attempt, lapses, interruptions) = (1, 0, 0) then
    array[date_part('epoch', created_at), date_part('epoch', pgbroker.clock())]
end as first_run,
lapses


-- fragment: claimed_jobs
-- Return a ClaimedJob for each row of the CTE "claimed", which includes lease_jobs. $1: left_behind, $2: key_ids, $3: follows
select {{ claimed_columns($1, $2, $3) }}
from claimed
left join lateral (
    select {{ claimed_payload }}
    from pgbroker.job_payload
    where job_id = claimed.id
    offset 0
) as payload on true


-- fragment: claimed_payload
-- The columns of job_payload that a claim returns. Arguments that may be large are left to open_arguments.
version, case when {{ is_small(arguments) }} then arguments::text else '' end as arguments, headers::text, correlation_id


-- fragment: is_claim_held
-- The fence: whether the row "job" is in the sorted parameter ids, and still runs with the token at that position in tokens.
id = any (%(ids)s::bigint[])
and state = {{ job.running }}
and lease_token = (%(tokens)s::bigint[])[width_bucket(id, %(ids)s::bigint[])]


-- fragment: is_known_version
-- Whether the worker can run the row "job", whose payload version is $1. The parameter versions has the newest version of
-- each job type in job_type_ids, by position. A type without an entry has no limit.
($1 > (%(versions)s::bigint[])[array_position(%(job_type_ids)s::bigint[], job.job_type_id)]) is not true


-- fragment: is_registered
-- Whether the row worker_id belongs to the caller. If it does, the IDs that the caller read before it registered are valid.
(
    %(registration)s::text is null
    or exists (select from pgbroker.worker where id = %(worker_id)s::bigint and registration = %(registration)s::text::uuid)
)


-- fragment: lease_jobs
-- Lease locked jobs to a worker and return the columns that claimed_jobs reads.
-- $1: the condition that selects them, $2: the value of started_at
-- A statement that locks the jobs itself must select them by ctid. That skips a job that changed between the snapshot and
-- the lock, whose payload would be read as it was before.
update pgbroker.job as job
{{ set_lease($2) }}
where $1
returning {{ leased_columns }}


-- fragment: leased_columns
-- The columns of a leased job that claimed_jobs reads.
id, lease_token, job_type_id, tenant_id, queue_id, attempt, max_attempts, priority, timeout_seconds, interruptions,
snoozes, deaths, run_group_id, claim_order, deadline_at, started_at, created_at, suspicion, available_at, lapses


-- fragment: passed
-- An array of the type $2 that an earlier statement of this transaction left in the setting $1.
(select nullif(current_setting($1, true), '')::$2)::$2


-- fragment: payload_version
-- Look up the payload version of the row "job".
(select version from pgbroker.job_payload where job_payload.job_id = job.id)


-- fragment: seconds_to_next_due
-- The time until the queue's first scheduled job from the epoch time due_from is due, or null.
(
    select date_part('epoch', available_at - pgbroker.clock())
    from pgbroker.job
    where queue_id = %(queue_id)s::bigint and state = {{ job.scheduled }} and available_at >= to_timestamp(%(due_from)s::float8)
    order by available_at
    limit 1
)


-- fragment: set_lease
-- The SET clause that leases a job to the worker. $1: the value of started_at
-- The random part of a token fills the gap between two values of the sequence, which a restore can set back.
-- The start of an at-most-once job is left to its slot. find_expired_leases reads the same column of the worker.
set state = {{ job.running }},
    attempt = attempt + 1,
    lease_token = nextval('pgbroker.lease_token_seq') + (random() * 1048575)::bigint,
    leased_at = pgbroker.clock(),
    lease_expires_at = pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second',
    started_at = case
        when (job_type_id = any ((select at_most_once_type_ids from pgbroker.worker where id = %(worker_id)s::bigint)::bigint[])) is not true
        then ($1)::timestamptz
    end,
    worker_id = %(worker_id)s::bigint


-- name: is_registered
-- purpose: check whether a worker's row exists; after a restore or a failover it may be missing or belong to another
--          worker
-- params:  worker_id bigint, registration text
-- returns: one boolean
-- index:   worker_pkey
select {{ is_registered }};
