-- purpose: delete finished jobs with all their rows, and clear the results and errors of other jobs
-- params:  ids bigint[], results_of bigint[], errors_of bigint[]
-- returns: nothing
-- moves:
-- locks:   the archived rows, which the caller has locked, and the rows that belong to them
-- index:   archived_job_pkey, execution_pkey, job_tag_job, job_name_job, job_step_pkey, job_progress_pkey, job_dependency_child
with purged as (
    delete from pgbroker.archived_job
    where id = any (%(ids)s::bigint[])
    returning id, state, fingerprint, tenant_id, queue_id, job_type_id
),
uncounted as (
    insert into pgbroker.error_delta (fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at, job_id)
    select fingerprint, tenant_id, queue_id, job_type_id, 0, -count(*), pgbroker.clock(), max(id)
    from purged
    where state = {{ job.dead }} and fingerprint > 0
    group by 1, 2, 3, 4
),
tags as (delete from pgbroker.job_tag where job_id = any (%(ids)s::bigint[])),
names as (delete from pgbroker.job_name where job_id = any (%(ids)s::bigint[])),
steps as (delete from pgbroker.job_step where job_id = any (%(ids)s::bigint[])),
progress as (delete from pgbroker.job_progress where job_id = any (%(ids)s::bigint[])),
edges as (delete from pgbroker.job_dependency where job_id = any (%(ids)s::bigint[]))
select pgbroker.trim_history(%(ids)s::bigint[], %(results_of)s::bigint[], %(errors_of)s::bigint[])
