-- purpose: turn dead letters into cancelled jobs, which retention deletes with the rest of the history
-- params:  ids bigint[], actor text, reason text (or null)
-- returns: id
-- moves:   dead -> cancelled
-- locks:   the archived rows, which the caller has locked
-- index:   archived_job_pkey
with discarded as materialized (
    delete from pgbroker.archived_job
    where id = any (%(ids)s::bigint[]) and state = {{ job.dead }}
    returning *
),
uncounted as (
    insert into pgbroker.error_delta (fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at, job_id)
    select fingerprint, tenant_id, queue_id, job_type_id, 0, -count(*), pgbroker.clock(), max(id)
    from discarded
    where fingerprint > 0
    group by 1, 2, 3, 4
),
grouped as (
    insert into pgbroker.run_group_delta (run_group_id, failed, cancelled, culprit_id)
    select run_group_id, -count(*), count(*), min(id)
    from discarded
    where run_group_id is not null
    group by run_group_id
),
removed_steps as (
    delete from pgbroker.job_step
    where job_id = any (array(select id from discarded))
)
{{ archive_rows }}
from (
    select
        {{ kept_job_columns }}, {{ kept_payload_columns }}, attempt, deaths, interruptions, progress, result, fingerprint,
        error_class, error_message, culprit_id, {{ job.cancelled }} as state,
        concat_ws(': ', concat('discarded by ', %(actor)s::text), %(reason)s::text) as reason
    from discarded
) as ended
returning id
