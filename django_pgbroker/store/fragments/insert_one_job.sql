-- The query in the function pgbroker.insert_job_v1, which PostgreSQL plans once per connection.
-- If its expansion changes, add a migration that creates the next version and keeps this one for running processes.
with new_job as materialized (
    select spec.*, 1 as position, job_arguments as arguments, job_headers as headers
    from (
        {{ insert_specs(specs) }}
    ) as spec
),
{{ insert_jobs(user) }}
select id from inserted
