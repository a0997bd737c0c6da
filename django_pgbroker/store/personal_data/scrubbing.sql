-- The SQL for scrubbing.py: lock jobs for an erasure, and clear personal data from rows that are kept.


-- name: scrub_error_groups
-- purpose: remove the sample and the operators' text from error groups. The next failure provides a new sample.
-- params:  ids bigint[] (fingerprints)
-- locks:   the groups
-- index:   error_group_pkey
update pgbroker.error_group
set message = null, traceback = null, sampled_at = null, note = null, noted_at = null, noted_by = null,
    mute_reason = null, quarantine_reason = null
where fingerprint = any (%(ids)s::bigint[]) and num_nonnulls(message, traceback, note, mute_reason, quarantine_reason) > 0;


-- name: scrub_limit_keys
-- purpose: remove the text of limit keys. Claims find a key by its ID, so the limit still applies to other jobs.
-- params:  ids bigint[]
-- locks:   rows of limit_key by id
-- index:   limit_key_pkey
update pgbroker.limit_key
set key = '[erased]'
where id = any (array(
    select id from pgbroker.limit_key where id = any (%(ids)s::bigint[]) and key not in ('', '[erased]') order by id for update
));


-- name: scrub_run_groups
-- purpose: remove the name, creator and reason of run groups
-- params:  ids bigint[]
-- locks:   the groups
-- index:   run_group_pkey
update pgbroker.run_group
set name = '[erased] ' || id, created_by = null, reason = null
where id = any (%(ids)s::bigint[]) and name <> '[erased] ' || id;


-- name: lock_jobs_to_cancel
-- purpose: lock live jobs for a cancel without waiting
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- locks:   job rows, skipping locked rows. The lock on a running job doesn't conflict with its open step.
-- index:   job_pkey
with held as materialized (
    select {{ matched_columns }} from pgbroker.job where id = any (%(ids)s::bigint[]) order by id for no key update skip locked
),
free as materialized (
    select id from pgbroker.job where id = any (array(select id from held)) order by id for update skip locked
)
select * from held where state = {{ job.running }} or id = any (array(select id from free));


-- name: lock_jobs_to_erase
-- purpose: lock finished jobs without waiting
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- locks:   archived rows, skipping locked rows
-- index:   archived_job_pkey
select {{ matched_columns }}
from pgbroker.archived_job
where id = any (%(ids)s::bigint[])
order by id
for update skip locked;


-- name: scrub_group_dependents
-- purpose: remove the copies of run groups' names and reasons from the jobs that waited for them
-- params:  ids bigint[]
-- locks:   the failed edges and their cancelled jobs
-- index:   job_dependency_group, archived_job_pkey
with edge as (
    update pgbroker.job_dependency
    set reason = '[erased]'
    where depends_on_group_id = any (%(ids)s::bigint[]) and depends_on_group_id is not null and reason <> '[erased]'
    returning job_id
)
update pgbroker.archived_job
set reason = '[erased]'
where id = any (array(select job_id from edge)) and state = {{ job.cancelled }};


-- name: scrub_audit_entries
-- purpose: replace audit entries with their scrubbed versions. Only the table's owner can do this.
-- params:  ids bigint[], entries text (a JSON object of rows by ID)
-- locks:   the entries
-- index:   audit_entry_pkey
update pgbroker.audit_entry
set (actor, target, reason, before, after) = (
    select actor, target, reason, before, after
    from jsonb_populate_record(null::pgbroker.audit_entry, (select %(entries)s::text::jsonb) -> audit_entry.id::text)
)
where id = any (%(ids)s::bigint[]);


-- name: delete_error_members
-- purpose: delete a tenant's shares of error groups and subtract them from the totals
-- params:  ids bigint[]
-- returns: fingerprint, once for each deleted row
-- locks:   the members and their groups
-- index:   error_group_member_pkey, error_group_pkey
with deleted as materialized (
    delete from pgbroker.error_group_member
    where id = any (%(ids)s::bigint[])
    returning fingerprint, seen_count
),
subtracted as (
    update pgbroker.error_group
    set seen_count = greatest(seen_count - (select sum(seen_count) from deleted where fingerprint = error_group.fingerprint), 0)
    where fingerprint = any (array(select fingerprint from deleted))
)
select fingerprint from deleted;
