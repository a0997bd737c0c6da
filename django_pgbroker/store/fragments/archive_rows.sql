-- Insert into the archive. Follow it with a FROM clause that supplies these columns by name, except finished_at.
-- A job whose payload is missing is archived too: nothing may leave the live table without a trace.
-- The function pgbroker.complete_job has a copy of the column list. Changing the list needs a migration that replaces it.
insert into pgbroker.archived_job (
    {{ kept_job_columns }},
    {{ kept_payload_columns }},
    finished_at, state, reason, attempt, deaths, interruptions, progress, result, fingerprint, error_class,
    error_message, culprit_id
)
select
    {{ kept_job_columns }},
    coalesce(version, 1), coalesce(arguments, '{}'), {{ optional_payload_columns }},
    pgbroker.clock(), state, reason, attempt, deaths, interruptions, progress, result, fingerprint, error_class,
    error_message, culprit_id
