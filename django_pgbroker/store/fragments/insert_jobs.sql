-- Inserts the rows of the CTE new_job into job and job_payload, and defines the CTE inserted.
-- new_job.position counts from 1 in the order of the IDs.
-- $1: "user" to generate the IDs, "system" to keep new_job.id. Unlike nextval(), this needs no right on the sequence.
inserted as (
    insert into pgbroker.job (
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, claim_order, expires_at,
        deadline_at, timeout_seconds, state, unmet, priority, attempt, max_attempts, deaths, interruptions, is_tracked
    )
    overriding $1 value
    select
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at,
        {{ claim_order(available_at, priority, ageing_seconds) }},
        coalesce(least(expires_at, deadline_at), 'infinity'), deadline_at, timeout_seconds,
        case
            when unmet > 0 then {{ job.blocked }}
            when available_at > pgbroker.clock() then {{ job.scheduled }}
            else {{ job.pending }}
        end,
        unmet, priority, attempt, max_attempts, deaths, interruptions, is_tracked
    from new_job
    order by position
    returning id, state, queue_id, run_group_id
),
inserted_payload as (
    insert into pgbroker.job_payload (job_id, {{ kept_payload_columns }})
    select (array(select id from inserted order by id))[position], {{ kept_payload_columns }}
    from new_job
)
