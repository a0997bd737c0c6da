-- The SQL for doctor.py: diagnostic queries about tables, indexes, locks, replication and query plans.


-- name: inspect_tables
-- purpose: read the dead rows, vacuum times, sizes and ages of pgbroker tables
-- returns: name, whether it is a partition, live and dead rows (estimates), the dead rows that trigger a vacuum,
--          whether autovacuum is enabled, seconds since the last vacuum and since the last analyze, bytes of the table
--          with TOAST, of TOAST alone and of the indexes, age in transactions and in multixacts
-- index:   system catalog indexes
select
    tables.relname::text as name,
    tables.relispartition as is_partition,
    pg_stat_get_live_tuples(tables.oid) as live,
    pg_stat_get_dead_tuples(tables.oid) as dead,
    coalesce(own.threshold, current_setting('autovacuum_vacuum_threshold')::float8)
        + coalesce(own.scale, current_setting('autovacuum_vacuum_scale_factor')::float8)
        * greatest(tables.reltuples, 0) as vacuum_at,
    coalesce(own.is_enabled, true) as is_looked_after,
    extract(epoch from pgbroker.clock() - greatest(
        pg_stat_get_last_autovacuum_time(tables.oid), pg_stat_get_last_vacuum_time(tables.oid)
    ))::float8 as vacuumed_seconds_ago,
    extract(epoch from pgbroker.clock() - greatest(
        pg_stat_get_last_autoanalyze_time(tables.oid), pg_stat_get_last_analyze_time(tables.oid)
    ))::float8 as analysed_seconds_ago,
    pg_table_size(tables.oid) as table_bytes,
    case when tables.reltoastrelid = 0 then 0 else pg_total_relation_size(tables.reltoastrelid) end as toast_bytes,
    pg_indexes_size(tables.oid) as index_bytes,
    age(tables.relfrozenxid)::bigint as transaction_age,
    mxid_age(tables.relminmxid)::bigint as multixact_age
from pg_class as tables
cross join lateral (
    select
        max(option_value::float8) filter (where option_name = 'autovacuum_vacuum_threshold') as threshold,
        max(option_value::float8) filter (where option_name = 'autovacuum_vacuum_scale_factor') as scale,
        bool_and(option_value::boolean) filter (where option_name = 'autovacuum_enabled') as is_enabled
    from pg_options_to_table(tables.reloptions)
) as own
where tables.relnamespace = 'pgbroker'::regnamespace and tables.relkind = 'r'
order by tables.relname;


-- name: inspect_horizon
-- purpose: list the sessions, standbys, prepared transactions and replication slots that keep vacuum from removing dead
--          rows
-- params:  head bigint
-- returns: kind, holder (pid or name), application or owner, state, age in transactions, seconds since its transaction and
--          since its latest statement began (null: unknown to slots, and hidden from a role without pg_read_all_stats)
-- index:   system catalog indexes
select kind, holder, who, state, transaction_age::bigint, open_seconds, query_seconds
from (
    select
        case when backend_type = 'walsender' then 'standby' else 'session' end as kind,
        pid::text as holder,
        coalesce(nullif(application_name, ''), usename::text, '?') as who,
        state,
        greatest(age(backend_xmin), age(backend_xid)) as transaction_age,
        extract(epoch from pgbroker.clock() - xact_start)::float8 as open_seconds,
        extract(epoch from pgbroker.clock() - query_start)::float8 as query_seconds
    from pg_stat_activity
    where (backend_xmin is not null or backend_xid is not null)
        and pid <> pg_backend_pid()
        and (datname = current_database() or datname is null)
        -- A vacuum's own snapshot doesn't hold back the horizon.
        and backend_type is distinct from 'autovacuum worker'
    union all
    select
        'prepared transaction',
        gid,
        owner::text,
        'prepared',
        age(transaction),
        extract(epoch from pgbroker.clock() - prepared)::float8,
        null
    from pg_prepared_xacts
    where database = current_database()
    union all
    select
        'replication slot',
        slot_name::text,
        coalesce(plugin::text, slot_type),
        case when active then 'active' else 'inactive' end,
        age(xmin),
        null,
        null
    from pg_replication_slots
    where xmin is not null
) as holders
order by transaction_age desc, open_seconds desc nulls last
limit %(head)s::bigint;


-- name: inspect_lock_waits
-- purpose: list the sessions that wait for a lock while they use a pgbroker table, longest wait first
-- params:  head bigint
-- returns: pid, application, kind of lock, mode, relation, seconds waited, blockers (pids and applications)
-- index:   system catalog indexes
with locks as materialized (
    select pid, locktype, mode, relation, granted, waitstart
    from pg_locks
    where pid is not null
),
involved as (
    select pid
    from locks
    where relation in (select oid from pg_class where relnamespace = 'pgbroker'::regnamespace)
)
select
    waiting.pid,
    session.application_name,
    waiting.locktype,
    waiting.mode,
    waiting.relation::regclass::text,
    coalesce(extract(epoch from clock_timestamp() - waiting.waitstart), 0)::float8 as seconds,
    array(
        select other.pid || ' ' || coalesce(nullif(other.application_name, ''), '(no name)')
        from pg_stat_activity as other
        where other.pid = any (pg_blocking_pids(waiting.pid))
        order by other.pid
    ) as blockers
from locks as waiting
left join pg_stat_activity as session on session.pid = waiting.pid
where not waiting.granted
    -- A concurrent index build waits for older transactions by design, and blocks no job.
    and waiting.locktype <> 'virtualxid'
    and waiting.pid <> pg_backend_pid()
    and waiting.pid in (select pid from involved)
order by seconds desc
limit %(head)s::bigint;


-- name: inspect_connections
-- purpose: read the number of connections and their limits
-- returns: connections to all databases, to this one, and from pgbroker; max_connections, reserved connections, this
--          database's limit (or null)
-- index:   system catalog indexes
select
    (select sum(numbackends) from pg_stat_database)::bigint as used,
    (select numbackends from pg_stat_database where datname = current_database())::bigint as used_here,
    (
        select count(*)
        from pg_stat_activity
        where datname = current_database() and application_name like 'pgbroker %%'
    ) as of_broker,
    current_setting('max_connections')::bigint as allowed,
    current_setting('superuser_reserved_connections')::bigint
        + coalesce(current_setting('reserved_connections', true), '0')::bigint as reserved,
    (
        select nullif(datconnlimit, -1)::bigint
        from pg_database
        where datname = current_database()
    ) as allowed_here;


-- name: inspect_indexes
-- purpose: list the indexes of pgbroker tables, and whether the planner can use them
-- returns: name, table, whether it is valid, whether the table is a partition
-- index:   system catalog indexes
select
    index_class.relname::text as name,
    table_class.relname::text as table_name,
    index_entry.indisvalid and index_entry.indisready as is_valid,
    table_class.relispartition as is_partition
from pg_index as index_entry
join pg_class as index_class on index_class.oid = index_entry.indexrelid
join pg_class as table_class on table_class.oid = index_entry.indrelid
where table_class.relnamespace = 'pgbroker'::regnamespace and table_class.relkind in ('r', 'p')
    and not {{ is_rebuild_copy(index_class.relname) }}
order by table_class.relname, index_class.relname;


-- name: inspect_server
-- purpose: read the server's settings and transaction ages, and the visibility of other sessions to this role
-- returns: the time, version, whether a standby; fsync, full_page_writes, synchronous_commit, autovacuum, track_counts;
--          share of the NOTIFY queue in use; age of the database in transactions and multixacts with the ages at which
--          vacuums are forced; the role, and whether it sees the sessions of other roles
-- index:   system catalog indexes
select
    pgbroker.clock() as read_at,
    current_setting('server_version') as version,
    pg_is_in_recovery() as is_standby,
    current_setting('fsync') as fsync,
    current_setting('full_page_writes') as full_page_writes,
    current_setting('synchronous_commit') as synchronous_commit,
    current_setting('autovacuum') as autovacuum,
    current_setting('track_counts') as track_counts,
    pg_notification_queue_usage() as notify_queue_usage,
    age(datfrozenxid)::bigint as transaction_age,
    mxid_age(datminmxid)::bigint as multixact_age,
    current_setting('autovacuum_freeze_max_age')::bigint as forced_transaction_age,
    current_setting('autovacuum_multixact_freeze_max_age')::bigint as forced_multixact_age,
    current_user::text as role_name,
    pg_has_role(current_user, 'pg_read_all_stats', 'usage') as sees_all
from pg_database
where datname = current_database();


-- name: inspect_slots
-- purpose: list the replication slots and the WAL that each retains
-- returns: name, whether in use, state of its WAL, bytes kept
-- index:   system catalog indexes
select
    slot_name::text as name,
    active as is_active,
    wal_status,
    coalesce(pg_wal_lsn_diff({{ wal_position }}, restart_lsn), 0)::bigint as kept_bytes
from pg_replication_slots
order by kept_bytes desc;


-- name: inspect_wal_rate
-- purpose: measure the WAL written since the last completed checkpoint began. Its time is stored in whole seconds.
-- returns: bytes, seconds (at least 2)
select
    pg_wal_lsn_diff({{ wal_position }}, redo_lsn)::bigint,
    greatest(extract(epoch from clock_timestamp() - checkpoint_time), 2)::float8
from pg_control_checkpoint();


-- name: inspect_payload_sizes
-- purpose: measure the stored size of the newest jobs' arguments, live or finished, without reading TOAST data
-- params:  batch bigint
-- returns: the fields of PayloadSizes
-- index:   job_payload_pkey, archived_job_pkey
select count(bytes), percentile_disc(0.95) within group (order by bytes), max(bytes)
from (
    (select job_id as id, pg_column_size(arguments) as bytes from pgbroker.job_payload order by job_id desc limit %(batch)s::bigint)
    union all
    (select id, pg_column_size(arguments) from pgbroker.archived_job order by id desc limit %(batch)s::bigint)
    order by id desc
    limit %(batch)s::bigint
) as newest;


-- name: find_busiest_queue
-- purpose: find the queue with the most pending jobs in the latest samples, or any queue if none was sampled
-- returns: id, name; no row when there is no queue
select id, name
from pgbroker.queue
order by pending_count desc nulls last, id
limit 1;


-- name: find_held_dependents
-- purpose: find the first jobs that a failed dependency holds until an operator acts
-- params:  batch bigint
-- returns: job_id, reason, is_live (false: it has finished since it was held)
-- index:   job_blocked, job_dependency_held
-- Edges outlive their jobs, so this alternates between the next blocked job and the next held edge. A run of jobs that
-- are only waiting, or of edges whose jobs were cancelled, costs one step.
with recursive step (job_id, reason) as (
    select 0::bigint, null::text
    union all
    select edge.job_id, edge.reason
    from step
    cross join lateral (
        select job_id, reason
        from pgbroker.job_dependency
        where on_failure = {{ on_failure.hold }}
          and not satisfied
          and failed_at is not null
          and job_id >= (select id from pgbroker.job where state = {{ job.blocked }} and job.id > step.job_id order by id limit 1)
        order by job_id, id
        limit 1
    ) as edge
)
select job_id, reason, exists (
    select from pgbroker.job where job.id = step.job_id
    offset 0
)
from step
where job_id > 0
limit %(batch)s::bigint;


-- name: find_sequence_waits
-- purpose: list the waits among the jobs that could be deadlocked through a sequence
-- params:  batch bigint (blocked jobs that are read, and jobs behind them)
-- returns: the waiting and the awaited ID, a pair per row; the ID of a run group is negated
-- index:   job_blocked, job_sequence, job_dependency_child, run_group_pkey
-- Dependencies alone can't form a cycle, so a deadlock includes a blocked job that is first in its sequence.
with recursive blocked as materialized (
    select id, sequence_id, run_group_id from pgbroker.job where state = {{ job.blocked }} order by id limit %(batch)s::bigint
),
heads as materialized (
    select id, sequence_id from blocked where sequence_id is not null and id = {{ sequence_head(blocked.sequence_id, 0) }}
),
behind as materialized (
    select later.*, heads.id as head_id
    from heads
    cross join lateral (
        select id, run_group_id
        from pgbroker.job
        where job.sequence_id between heads.sequence_id and heads.sequence_id and job.id > heads.id
        order by job.sequence_id, job.id
        limit %(batch)s::bigint
    ) as later
    limit %(batch)s::bigint
),
members (run_group_id, id) as (
    select run_group_id, id from blocked where run_group_id is not null and exists (select from behind)
    union
    select run_group_id, id from behind where run_group_id is not null
    union
    select parent_id, -members.run_group_id
    from members
    cross join lateral (select parent_id from pgbroker.run_group where id = members.run_group_id offset 0) as nested
    where parent_id is not null
)
select id, head_id from behind
union all
select -run_group_id, id from members
union all
select blocked.id, edge.awaited
from blocked
cross join lateral (
    select coalesce(depends_on_job_id, -depends_on_group_id) as awaited
    from pgbroker.job_dependency
    where job_id = blocked.id and not satisfied
    offset 0
) as edge
where edge.awaited is not null and exists (select from behind);


-- name: find_quarantined_jobs
-- purpose: find the first jobs that are quarantined for crashing their workers or for their error
-- params:  batch bigint
-- returns: id
-- index:   job_parked
-- They are parked on a negated fingerprint. That is a hash, so it is far below the negated job type IDs.
select id
from pgbroker.job
where state = {{ job.parked }} and parked_on < (select -max(id) from pgbroker.job_type)
order by parked_on, claim_order, id
limit %(batch)s::bigint;


-- name: count_pending_versions
-- purpose: count the jobs of each type and payload version above 1 at the head of each queue, for the doctor
-- params:  batch bigint (pending rows scanned in each queue)
-- returns: job_type name, version, count
-- index:   job_claim
select (select name from pgbroker.job_type where job_type.id = head.job_type_id), head.version, count(*)
from pgbroker.queue
cross join lateral (
    select job_type_id, (select version from pgbroker.job_payload where job_id = job.id) as version
    from pgbroker.job
    where queue_id = queue.id and state = {{ job.pending }}
    order by claim_order, id
    limit %(batch)s::bigint
) as head
where head.version > 1
group by head.job_type_id, head.version;


-- name: inspect_publications
-- purpose: list the logical replication publications that include pgbroker tables
-- returns: name, whether it publishes partitions under their own names, its tables without a replica identity
-- index:   system catalog indexes
select
    publication.pubname::text,
    bool_or(named.relispartition),
    coalesce(
        array_agg(relation.relname::text order by relation.relname) filter (
            where (publication.pubupdate or publication.pubdelete)
              and relation.relreplident <> 'f'
              and not exists (
                  select from pg_index
                  where indrelid = relation.oid and (indisreplident or (indisprimary and relation.relreplident = 'd'))
              )
        ),
        '{}'
    )
from pg_publication as publication
join pg_publication_tables as published on published.pubname = publication.pubname and published.schemaname = 'pgbroker'
join pg_class as named on named.relname = published.tablename and named.relnamespace = 'pgbroker'::regnamespace
-- A partition needs its own identity, even if it is published under its parent's name.
cross join lateral (select named.oid union select relid from pg_partition_tree(named.oid) where isleaf) as member (oid)
join pg_class as relation on relation.oid = member.oid
group by publication.pubname
order by publication.pubname;


-- name: list_identity_sequences
-- purpose: list the sequences that generate IDs, as far as this role may read them
-- returns: table name, the last value of its sequence (0: unused)
-- index:   system catalog indexes
select relation.relname::text, coalesce(pg_sequence_last_value(generator.name::regclass), 0)
from pg_class as relation
join pg_attribute on attrelid = relation.oid and attname = 'id' and attidentity <> ''
cross join lateral (select pg_get_serial_sequence(relation.oid::regclass::text, 'id') as name offset 0) as generator
where relation.relnamespace = 'pgbroker'::regnamespace and has_sequence_privilege(generator.name, 'select, usage')
order by relation.relname;
