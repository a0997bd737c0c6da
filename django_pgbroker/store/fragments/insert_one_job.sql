-- The statements in the function pgbroker.insert_job_v1, which PostgreSQL plans once per connection.
-- If their expansion changes, add a migration that replaces the function. If processes of the previous release could not
-- use the new body, create the next version instead and keep this one.
{{ insert_jobs(user) }}
from (
    {{ resolve_specs((select spec.*)) }}
) as new_job
returning id into new_job_id;
if found then
    {{ insert_payloads(new_job_id) }}
    from (select spec.*) as new_job;
end if
