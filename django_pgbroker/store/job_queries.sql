-- The SQL for job_queries.py: read a job's state, result, progress and history by its ID. The last two statements
-- estimate job counts and find recently finished jobs for the admin.


-- fragment: found_job
-- The row of find_job. $1: the result of an archived job
select
    found.state,
    (select name from pgbroker.job_type where job_type.id = found.job_type_id) as job_type,
    found.result,
    found.reason,
    found.error_class,
    found.error_message,
    (select name from pgbroker.tenant where tenant.id = found.tenant_id) as tenant
from (
    select state, job_type_id, tenant_id, null as result, null as reason, null as error_class, null as error_message
    from pgbroker.job
    where id = %(id)s::bigint
    union all
    select state, job_type_id, tenant_id, ($1)::text, reason, error_class, error_message
    from pgbroker.archived_job
    where id = %(id)s::bigint
) as found
limit 1


-- name: find_job
-- purpose: read the state and result of a live or finished job, in one snapshot
-- params:  id bigint
-- returns: state, job_type, result (json text, null when none is stored), reason, error_class, error_message,
--          tenant; no row when the job is unknown
-- index:   job_pkey
{{ found_job(result) }};


-- name: find_job_state
-- purpose: like find_job, but leave out a large result; that of a forwarding job is always small
-- params:  id bigint
-- returns: as for find_job
-- index:   job_pkey
{{ found_job(case when pg_column_size(result) <= 1000 then result end) }};


-- name: measure_arguments
-- purpose: estimate the size of the arguments of live and finished jobs
-- params:  ids bigint[]
-- returns: id, bytes
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
select id, {{ estimated_size(arguments) }} from ({{ stored_jobs(%(ids)s::bigint[]) }}) as stored;


-- name: find_job_summaries
-- purpose: read the type, tenant, state and enqueue time of live and finished jobs in one snapshot
-- params:  ids bigint[]
-- returns: id, state, created_at, job_type, tenant
-- index:   job_pkey, archived_job_pkey
select
    found.id, state, found.created_at,
    (select name from pgbroker.job_type where job_type.id = job_type_id),
    (select name from pgbroker.tenant where tenant.id = tenant_id)
from (
    select id, job_type_id, tenant_id, state, created_at from pgbroker.job where id = any (%(ids)s::bigint[])
    union all
    select id, job_type_id, tenant_id, state, created_at from pgbroker.archived_job where id = any (%(ids)s::bigint[])
) as found;


-- name: find_transaction_id
-- purpose: read the ID of the current transaction without assigning one
-- returns: id (text, null if the transaction has written nothing)
select pg_current_xact_id_if_assigned()::text;


-- name: find_transaction_status
-- purpose: tell whether a job that can't be found may still be committed
-- params:  id text
-- returns: status (in progress, committed or aborted; null if the transaction is too old)
select pg_xact_status(%(id)s::text::xid8);


-- name: find_job_progress
-- purpose: read the last reported progress of a job, live or finished, in one snapshot
-- params:  id bigint
-- returns: done, total, stage; no row if there is no progress
-- index:   job_progress_pkey, archived_job_pkey
select (progress ->> 'done')::float8, (progress ->> 'total')::float8, progress ->> 'stage'
from pgbroker.archived_job
where id = %(id)s::bigint and progress is not null
union all
select done, total, stage
from pgbroker.job_progress
where job_id = %(id)s::bigint;


-- name: inspect_job_visibility
-- purpose: check whether the current transaction could ever see a job finish
-- params:  id bigint
-- returns: whether this transaction wrote the job's row, the isolation level
-- index:   job_pkey
-- A visible row whose writer is in progress is our own. Its xmin has 32 bits, and after a savepoint it is a little ahead
-- of the transaction's ID.
select
    exists (
        select
        from pgbroker.job
        cross join lateral (select pg_current_xact_id_if_assigned()::text::bigint as own) as current
        cross join lateral (select (job.xmin::text::bigint - own) & 4294967295 as ahead) as writer
        where id = %(id)s::bigint
          and case when ahead < 10000000 then pg_xact_status((own + ahead)::text::xid8) = 'in progress' end
    ),
    current_setting('transaction_isolation');


-- name: find_job_history
-- purpose: read a live or finished job with its payload and its executions, in one snapshot
-- params:  id bigint
-- returns: a row per execution, oldest first, or one row if there is none: state, job_type, created_at, finished_at,
--          reason, version, arguments (json text), headers (json text), correlation_id, worker_id and leased_at of a
--          running job; then of the execution: worker_id, leased_at, outcome, error_class, traceback; no row
--          when the job is unknown
-- index:   job_pkey
select
    found.state,
    (select name from pgbroker.job_type where job_type.id = found.job_type_id) as job_type,
    found.created_at, found.finished_at, found.reason, found.version,
    case when row_number() over (order by execution.lease_token) = 1 then found.arguments::text end as arguments,
    found.headers::text, found.correlation_id, found.worker_id, found.leased_at,
    execution.worker_id, execution.leased_at, execution.outcome, execution.error_class,
    coalesce(execution.traceback, execution.error_message) as traceback
from (
    select
        state, job_type_id, created_at, null::timestamptz as finished_at, null as reason, version, arguments, headers,
        correlation_id, worker_id, leased_at
    from pgbroker.job
    cross join lateral (
        select version, arguments, headers, correlation_id from pgbroker.job_payload where job_id = job.id offset 0
    ) as payload
    where id = %(id)s::bigint
    union all
    select state, job_type_id, created_at, finished_at, reason, version, arguments, headers, correlation_id, null, null
    from pgbroker.archived_job
    where id = %(id)s::bigint
    limit 1
) as found
left join pgbroker.execution on execution.job_id = %(id)s::bigint
order by execution.lease_token;


-- name: find_enqueue_time
-- purpose: read when a live job was enqueued, without locking the archive's partitions in the caller's transaction
-- params:  id bigint
-- returns: created_at; no row when the job has finished or is unknown
-- index:   job_pkey
select created_at from pgbroker.job where id = %(id)s::bigint;


-- name: find_job_identity
-- purpose: read the log fields of a live job, for an event that has only its ID
-- params:  id bigint
-- returns: one JobIdentity; no row if the job has finished
-- index:   job_pkey, job_payload_pkey
select id,
    (select name from pgbroker.job_type where job_type.id = job.job_type_id),
    (select name from pgbroker.queue where queue.id = job.queue_id),
    (select name from pgbroker.tenant where tenant.id = job.tenant_id),
    attempt, worker_id,
    (select correlation_id from pgbroker.job_payload where job_payload.job_id = job.id)
from pgbroker.job
where id = %(id)s::bigint;


-- name: find_job_age
-- purpose: read the age of a live job
-- params:  id bigint
-- returns: the seconds since it was enqueued; no row when it has finished
-- index:   job_pkey
select extract(epoch from pgbroker.clock() - created_at)::float8 from pgbroker.job where id = %(id)s::bigint;


-- name: estimate_job_counts
-- purpose: estimate the number of jobs in each state from a sample of pages, without the planner's statistics
-- params:  pages int (sampled from each table)
-- returns: state, estimate
with shares as (
    select
        name,
        least(
            1,
            %(pages)s::int * current_setting('block_size')::float8
                / greatest(1, sum(pg_relation_size(coalesce(tree.relid, ('pgbroker.' || name)::regclass))))
        ) as share
    from unnest(array['job', 'archived_job_finished', 'archived_job_dead']) as name
    left join lateral pg_partition_tree(('pgbroker.' || name)::regclass) as tree on true
    group by name
),
-- A fixed seed reads the same pages each time, so they stay cached and the counts don't flicker.
sampled as (
    (
        select 'job' as name, state
        from pgbroker.job tablesample system (100 * (select share from shares where name = 'job')) repeatable (0)
    )
    union all
    (
        select 'archived_job_finished', state
        from pgbroker.archived_job_finished
            tablesample system (100 * (select share from shares where name = 'archived_job_finished')) repeatable (0)
    )
    union all
    (
        select 'archived_job_dead', state
        from pgbroker.archived_job_dead
            tablesample system (100 * (select share from shares where name = 'archived_job_dead')) repeatable (0)
    )
)
select state, (jobs / share)::bigint as estimate
from (select name, state, count(*) as jobs from sampled group by name, state) as counted
join shares using (name);


-- name: find_recently_finished
-- purpose: find old jobs that finished in the last day, by reading the last pages of the archive's current partitions
-- params:  pages int (of each partition), finished_below bigint, dead_below bigint (IDs), bound int
-- returns: job ID, most recently finished first
select recent.id
from (
    select child.oid, pg_relation_size(child.oid) / current_setting('block_size')::int as pages
    from pg_partition_tree('pgbroker.archived_job') as tree
    -- With a plain join, PostgreSQL may measure and lock every table in the database.
    cross join lateral (select oid, relpartbound from pg_class where oid = tree.relid offset 0) as child
    where pg_relation_size(child.oid) > 0
        and coalesce(
            substring(pg_get_expr(child.relpartbound, child.oid) from 'TO \(''([^'']*)''\)')::timestamptz, 'infinity'
        ) > pgbroker.clock() - interval '24 hours'
    limit 4 -- the dead letters, the default partition and two periods
) as part
cross join lateral (
    -- No index covers finished_at, but rows are appended, so a TID range scan finds the newest.
    select id, state, finished_at, tableoid as part_oid
    from pgbroker.archived_job
    where ctid >= ('(' || greatest(0, part.pages - %(pages)s::int) || ',0)')::tid
        and ctid < ('(' || part.pages || ',0)')::tid
        -- The OR still prunes partitions, but keeps the planner from scanning the primary key.
        and (finished_at > pgbroker.clock() - interval '24 hours' or finished_at = 'infinity')
    offset 0
) as recent
where recent.part_oid = part.oid
    and recent.id < case when recent.state = {{ job.dead }} then %(dead_below)s::bigint else %(finished_below)s::bigint end
order by recent.finished_at desc, recent.id
limit %(bound)s::int;


-- name: find_small_job_tables
-- purpose: find the job tables that are cheap to read in full
-- params:  rows bigint, pages bigint (the most of each that a small table has)
-- returns: live, finished or dead, for each small table
-- Rows are estimated from the current size and the density at the last analysis, or else 40 to a page.
select name
from (values ('live', 'job'), ('finished', 'archived_job_finished'), ('dead', 'archived_job_dead')) as given (name, root)
cross join lateral (
    select
        sum(pages) as pages,
        sum(pages * case when relpages > 0 and reltuples > 0 then reltuples / relpages else 40 end) as jobs
    from (
        select coalesce(tree.relid, parent.relid) as relid
        from (select ('pgbroker.' || root)::regclass as relid) as parent
        left join lateral pg_partition_tree(parent.relid) as tree on true
        limit 1000
    ) as parts
    cross join lateral (
        select relpages, reltuples, pg_relation_size(oid) / current_setting('block_size')::bigint as pages
        from pg_catalog.pg_class
        where oid = parts.relid
        limit 1
    ) as sizes
) as total
where jobs <= %(rows)s::bigint and pages <= %(pages)s::bigint;


-- name: count_jobs_of_tenants
-- purpose: count the waiting, running and dead jobs of some tenants, reading a bounded number of rows
-- params:  ids bigint[], bound bigint (rows per tenant and index), shared bigint (rows of an index that all tenants share)
-- returns: tenant ID; then for waiting, running and dead jobs, the count and whether it is exact
-- index:   job_tenant, job_running, job_pkey, archived_job_tenant, archived_job_pkey
-- The indexes by tenant leave out the first tenant, so it is counted among the newest jobs of all tenants.
-- Without statistics, the planner would expect few rows and sort them all. A limit that it can't evaluate, and ">="
-- for the last state, make it walk the indexes.
with running as materialized (
    select tenant_id, count(*) as jobs
    from (
        select tenant_id from pgbroker.job where state = {{ job.running }} order by id limit %(shared)s::bigint
    ) as claimed
    group by tenant_id
),
own as materialized (
    select
        id,
        (
            select count(*) from (
                select from pgbroker.job
                where tenant_id = any (array[wanted.id]) and tenant_id > 1 and state <> {{ job.running }}
                order by tenant_id
                limit (select %(bound)s::bigint)
            ) as found
        ) as waiting,
        (
            select count(*) from (
                select from pgbroker.archived_job
                where tenant_id = any (array[wanted.id]) and tenant_id > 1 and state >= {{ job.dead }}
                order by tenant_id
                limit (select %(bound)s::bigint)
            ) as found
        ) as dead
    from unnest(%(ids)s::bigint[]) as wanted (id)
    where id > 1
),
counted as (
    select id, waiting, waiting < %(bound)s::bigint as has_all_waiting, dead, dead < %(bound)s::bigint as has_all_dead
    from own
    union all
    select 1, waiting.*, dead.*
    from (
        select count(*) filter (where tenant_id = 1 and state <> {{ job.running }}), count(*) < %(shared)s::bigint
        from (
            select tenant_id, state from pgbroker.job order by id desc limit (select %(shared)s::bigint)
        ) as newest
    ) as waiting, (
        select count(*) filter (where tenant_id = 1), count(*) < %(shared)s::bigint
        from (
            select tenant_id from pgbroker.archived_job
            where state >= {{ job.dead }}
            order by id desc
            limit (select %(shared)s::bigint)
        ) as newest
    ) as dead
    where 1 = any (%(ids)s::bigint[])
)
select
    id, waiting, has_all_waiting,
    coalesce((select jobs from running where tenant_id = counted.id), 0),
    (select coalesce(sum(jobs), 0) < %(shared)s::bigint from running),
    dead, has_all_dead
from counted;
