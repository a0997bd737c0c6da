-- The SQL for job_locks.py: find, count and lock the jobs that an action applies to, by ID or with a filter.


-- fragment: archived_job_filter
-- The conditions of a JobFilter for archived jobs, except the states.
{{ job_filter }}
and (%(finished_after)s::timestamptz is null or finished_at >= %(finished_after)s::timestamptz)
and (%(finished_before)s::timestamptz is null or finished_at < %(finished_before)s::timestamptz)
and (
    %(error_class)s::text is null
    or error_class = %(error_class)s::text
    or right(error_class, length(%(error_class)s::text) + 1) = concat('.', %(error_class)s::text)
)
and (%(error)s::text is null or position(lower(%(error)s::text) in lower(error_message)) > 0)


-- fragment: count_matching
-- Count the matches among a bounded number of rows, and return whether that bound covered all rows.
-- Nothing is sorted or materialized: rows stream through both limits, whatever they carry.
-- $1: the table, with a WHERE clause if an index serves it, $2: the filter
select
    (
        select count(*)
        from (
            select 1
            from (select * from $1 limit %(rows)s::bigint) as looked_at
            where $2
            limit %(most)s::bigint + 1
        ) as matching
    ),
    (select count(*) from (select 1 from $1 limit %(rows)s::bigint) as all_of_them) < %(rows)s::bigint


-- fragment: job_filter
-- The conditions of a JobFilter that apply to both live and archived jobs, except the states. Null matches any value.
(%(queue)s::text is null or queue_id = (select id from pgbroker.queue where name = %(queue)s::text))
and (%(job_type)s::text is null or job_type_id = (select id from pgbroker.job_type where name = %(job_type)s::text))
and (%(tenant)s::text is null or tenant_id = (select id from pgbroker.tenant where name = %(tenant)s::text))
and (%(tried)s::boolean is null or (attempt > 0) = %(tried)s::boolean)
and (%(created_after)s::timestamptz is null or created_at >= %(created_after)s::timestamptz)
and (%(created_before)s::timestamptz is null or created_at < %(created_before)s::timestamptz)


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


-- name: lock_matching_jobs
-- purpose: lock the next live jobs that match a filter
-- params:  after, until bigint (after < id <= until), batch bigint, states smallint[], tried boolean, queue, job_type,
--          tenant text, created_after, created_before timestamptz (null: any)
-- returns: id, state, queue, tenant, job_type (names), priority
-- locks:   the jobs' rows by id, waiting for claims and other actions; jobs that no longer match after the wait are
--          left out
-- index:   job_pkey
select {{ matched_columns }}
from pgbroker.job
where id > %(after)s::bigint
  and id <= %(until)s::bigint
  and state = any (%(states)s::smallint[])
  and {{ job_filter }}
order by id
limit %(batch)s::bigint
for no key update;


-- name: lock_matching_in_group
-- purpose: lock the next dead letters of one error group that match a filter
-- params:  fingerprint bigint, after, until bigint (after < id <= until), batch bigint, tried boolean, queue, job_type,
--          tenant, error_class, error text, created_after, created_before, finished_after, finished_before timestamptz
--          (null: any; error is a case-insensitive substring of the message)
-- returns: id, state, queue, tenant, job_type (names), priority
-- locks:   the jobs' rows by id, waiting for other actions; jobs that no longer match after the wait are left out
-- index:   archived_job_dead_fingerprint
-- The conditions on state and fingerprint select the index, as in find_group_window.
select {{ matched_columns }}
from pgbroker.archived_job
where state >= {{ job.dead }}
  and fingerprint is not null
  and (fingerprint, id) > (%(fingerprint)s::bigint, %(after)s::bigint)
  and (fingerprint, id) <= (%(fingerprint)s::bigint, %(until)s::bigint)
  and {{ archived_job_filter }}
order by fingerprint, id
limit %(batch)s::bigint
for update;


-- name: lock_matching_archived_jobs
-- purpose: lock the next finished jobs that match a filter
-- params:  after, until bigint (after < id <= until), batch bigint, states smallint[], tried boolean, queue, job_type,
--          tenant, error_class, error text, created_after, created_before, finished_after, finished_before timestamptz
--          (null: any; error is a case-insensitive substring of the message)
-- returns: id, state, queue, tenant, job_type (names), priority
-- locks:   the jobs' rows by id, waiting for other actions; jobs that no longer match after the wait are left out
-- index:   archived_job_pkey
select {{ matched_columns }}
from pgbroker.archived_job
where id > %(after)s::bigint
  and id <= %(until)s::bigint
  and state = any (%(states)s::smallint[])
  and {{ archived_job_filter }}
order by id
limit %(batch)s::bigint
for update;


-- name: find_job_window
-- purpose: find the end of the next window of live jobs, so that a filter scans a bounded number of rows
-- params:  after, until bigint (after < id <= until), rows bigint
-- returns: the window's last ID (null: no rows are left)
-- index:   job_pkey
select max(id)
from (
    select id
    from pgbroker.job
    where id > %(after)s::bigint and id <= %(until)s::bigint
    order by id
    limit %(rows)s::bigint
) as looked_at;


-- name: find_group_window
-- purpose: find the end of the next window of an error group's dead letters, so that a filter scans a bounded number of
--          rows
-- params:  fingerprint bigint, after, until bigint (after < id <= until), rows bigint
-- returns: the window's last ID (null: no rows are left)
-- index:   archived_job_dead_fingerprint
-- Only this index can serve the row comparison and the order. The primary key would scan the dead letters of all
-- groups.
-- "state >= dead" means "state = dead", for which the planner would expect very few rows until the table is analyzed.
select max(id)
from (
    select id
    from pgbroker.archived_job
    where state >= {{ job.dead }}
      and fingerprint is not null
      and (fingerprint, id) > (%(fingerprint)s::bigint, %(after)s::bigint)
      and (fingerprint, id) <= (%(fingerprint)s::bigint, %(until)s::bigint)
    order by fingerprint, id
    limit %(rows)s::bigint
) as looked_at;


-- name: find_archived_window
-- purpose: find the end of the next window of finished jobs, so that a filter scans a bounded number of rows
-- params:  after, until bigint (after < id <= until), states smallint[], rows bigint
-- returns: the window's last ID (null: no rows are left)
-- index:   archived_job_pkey
select max(id)
from (
    select id
    from pgbroker.archived_job
    where id > %(after)s::bigint and id <= %(until)s::bigint and state = any (%(states)s::smallint[])
    order by id
    limit %(rows)s::bigint
) as looked_at;


-- name: count_matching_jobs
-- purpose: count the live jobs that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (scanned), states smallint[], tried boolean, queue, job_type, tenant
--          text, created_after, created_before timestamptz (null: any)
-- returns: the number of matches, up to most + 1; whether all rows were scanned
{{ count_matching(
    pgbroker.job,
    state = any (%(states)s::smallint[]) and {{ job_filter }}
) }};


-- name: count_matching_in_group
-- purpose: count the dead letters of one error group that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (scanned), fingerprint bigint, tried boolean, queue, job_type, tenant,
--          error_class, error text, created_after, created_before, finished_after, finished_before timestamptz (null:
--          any; error is a case-insensitive substring of the message)
-- returns: the number of matches, up to most + 1; whether the whole group was scanned
-- index:   archived_job_dead_fingerprint
{{ count_matching(
    {{ dead_letters_of(%(fingerprint)s::bigint) }} order by fingerprint,
    {{ archived_job_filter }}
) }};


-- name: count_matching_archived_jobs
-- purpose: count the finished jobs that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (scanned), states smallint[], tried boolean, queue, job_type, tenant,
--          error_class, error text, created_after, created_before, finished_after, finished_before timestamptz (null:
--          any; error is a case-insensitive substring of the message)
-- returns: the number of matches, up to most + 1; whether all rows of these states were scanned
{{ count_matching(
    pgbroker.archived_job where state = any (%(states)s::smallint[]),
    state = any (%(states)s::smallint[]) and {{ archived_job_filter }}
) }};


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
