-- The SQL for job_locks.py: lock the jobs that an action applies to, and find where a bulk action starts and ends.


-- name: lock_jobs
-- purpose: lock live jobs by ID
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- locks:   the jobs' rows by id, waiting for claims and other actions, but not for a handler's transaction that has saved
--          a step or added jobs
-- index:   job_pkey
select {{ matched_columns }}
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for no key update;


-- name: lock_archived_jobs
-- purpose: lock finished jobs by ID
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- locks:   the jobs' rows by id, waiting for other actions
-- index:   archived_job_pkey
select {{ matched_columns }}
from pgbroker.archived_job
where id = any (%(ids)s::bigint[])
order by id
for update;


-- name: find_existing_jobs
-- purpose: find which IDs belong to live or finished jobs, in one snapshot
-- params:  ids bigint[]
-- returns: id
-- index:   job_pkey, archived_job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
union all
select archived.id
from unnest(%(ids)s::bigint[]) as wanted (id)
cross join lateral (
    select id
    from pgbroker.archived_job
    where archived_job.id = wanted.id
    offset 0
) as archived;


-- name: find_cutoff
-- purpose: find the cutoff for a bulk action, which ignores newer jobs so that it changes none twice
-- returns: the highest id of a live job (0: none), the time as timestamptz
-- index:   job_pkey
select coalesce((select id from pgbroker.job order by id desc limit 1), 0), pgbroker.clock();


-- name: find_bulk_progress
-- purpose: read the progress of a bulk action from the audit entries that it wrote with its changes
-- params:  target jsonb (as in {"bulk": 7})
-- returns: the last id that it has reached (0: none), how many jobs it has changed
-- index:   audit_entry_target
select coalesce(max((after ->> 'reached')::bigint), 0), coalesce(sum(count), 0)::bigint
from pgbroker.audit_entry
where target @> %(target)s::jsonb;
