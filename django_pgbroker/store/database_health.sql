-- The SQL for database_health.py: database health statistics for the doctor, metrics and reindexing.


-- fragment: estimated_live_rows
-- The live rows of the pg_class row named heap. A crash or a failover resets the counters, but not reltuples.
(pg_stat_get_live_tuples(heap.oid) + case
    when pg_stat_get_vacuum_count(heap.oid) + pg_stat_get_autovacuum_count(heap.oid)
        + pg_stat_get_analyze_count(heap.oid) + pg_stat_get_autoanalyze_count(heap.oid) = 0
    then greatest(heap.reltuples, 0)::bigint
    else 0
end)


-- name: inspect_wal_position
-- purpose: read the server's WAL position. On a standby, this is the replayed position.
-- returns: bytes since the server was created
select pg_wal_lsn_diff({{ wal_position }}, '0/0')::bigint;


-- name: inspect_standbys
-- purpose: list the connected standbys and their replay lag. Backups and WAL archivers replay nothing and are left out.
-- returns: the fields of StandbyLag
select
    application_name,
    max(case when behind = 0 then 0 else extract(epoch from replay_lag) end)::float8,
    max(behind)::bigint
from pg_stat_replication
cross join lateral (
    select case when replay_lsn is not null then greatest(pg_wal_lsn_diff({{ wal_position }}, replay_lsn), 0) end as behind
) as distance
where state is null or replay_lsn is not null
group by application_name
order by application_name;


-- name: inspect_table_bloat
-- purpose: compare the size of each unpartitioned table with an estimate of the size that its live rows need
-- returns: the fields of TableHealth
-- locks:   ACCESS SHARE on each table while its size is read
-- index:   system catalog indexes
with widths as materialized (
    select tablename, attname, (1 - null_frac) * avg_width as bytes from pg_stats where schemaname = 'pgbroker'
),
measured as (
    -- Row-level security hides pg_stats. The variable-width columns of job are short, but others can have any size.
    select attrelid, coalesce(widths.bytes, nullif(attlen, -1), case when relname = 'job' then 16 end) as bytes
    from pg_class
    join pg_attribute on attrelid = pg_class.oid and attnum > 0 and not attisdropped
    left join widths on widths.tablename = relname and widths.attname = pg_attribute.attname
    where relnamespace = 'pgbroker'::regnamespace and relkind = 'r' and not relispartition
),
tuples as (
    -- 40 bytes for the tuple header, the line pointer and padding
    select attrelid, case when count(bytes) = count(*) then 40 + sum(bytes) end as bytes from measured group by attrelid
),
toast as (
    select oid, 2100 * {{ estimated_live_rows }} as bytes from pg_class as heap where relkind = 't'
)
select
    heap.relname::text,
    coalesce(pg_table_size(heap.oid), 0),
    coalesce(pg_total_relation_size(toast.oid), 0),
    live,
    pg_stat_get_dead_tuples(heap.oid),
    (case when live = 0 then 0 else live * tuples.bytes * 100 / fillfactor + coalesce(toast.bytes, 0) end)::bigint
from tuples
join pg_class as heap on heap.oid = tuples.attrelid
left join toast on toast.oid = heap.reltoastrelid
cross join lateral (select {{ estimated_live_rows }} as live) as counted
cross join lateral (
    select coalesce(max(option_value)::int, 100) as fillfactor
    from pg_options_to_table(heap.reloptions)
    where option_name = 'fillfactor'
) as options
order by heap.relname;


-- name: inspect_index_bloat
-- purpose: compare the size of each valid, fixed-width B-tree of some tables with an estimate of its size after a
--          rebuild
-- params:  tables text[]
-- returns: the fields of IndexHealth
-- locks:   ACCESS SHARE on each index while its size is read
-- index:   system catalog indexes
select
    btree.relname::text,
    heap.relname::text,
    coalesce(pg_relation_size(btree.oid), 0),
    -- 12 bytes for the entry's header and line pointer, in pages that are 90 percent full
    (entries * (12 + key_bytes) / 0.9)::bigint
from pg_class as heap
join pg_index on indrelid = heap.oid and indisvalid
join pg_class as btree on btree.oid = indexrelid and btree.relam = (select oid from pg_am where amname = 'btree')
cross join lateral (
    select sum(greatest(attlen, 8)) as key_bytes from pg_attribute where attrelid = btree.oid having min(attlen) > 0
) as keys
cross join lateral (
    -- Any row that changed since the last ANALYZE may have entered a partial index.
    select least(
        {{ estimated_live_rows }},
        case when indpred is not null then greatest(btree.reltuples, 0) + pg_stat_get_mod_since_analyze(heap.oid) end
    ) as entries
) as counted
where heap.relnamespace = 'pgbroker'::regnamespace and heap.relname = any (%(tables)s::text[])
order by btree.relname;


-- name: inspect_vacuums
-- purpose: list the longest running vacuum of each table. Partitions and TOAST tables count as their table.
-- returns: the fields of RunningVacuum
-- index:   system catalog indexes
select distinct on (root.relname)
    root.relname::text,
    extract(epoch from clock_timestamp() - activity.xact_start)::float8,
    progress.heap_blks_scanned::float8 / nullif(progress.heap_blks_total, 0),
    progress.phase
from pg_stat_progress_vacuum as progress
join pg_stat_activity as activity on activity.pid = progress.pid
-- progress.relid is hidden from other roles, but the lock is not.
join pg_locks as held on held.pid = progress.pid and held.mode = 'ShareUpdateExclusiveLock'
join pg_class as heap on held.relation in (heap.oid, heap.reltoastrelid) and heap.relkind = 'r'
join pg_class as root on root.oid = coalesce(pg_partition_root(heap.oid), heap.oid)
where progress.datname = current_database() and heap.relnamespace = 'pgbroker'::regnamespace
order by root.relname, activity.xact_start;


-- name: inspect_lock_wait_count
-- purpose: count the sessions that inspect_lock_waits lists, without the cost of finding their blockers
-- returns: the count
-- index:   system catalog indexes
select count(*)
from (
    select pid
    from pg_locks
    group by pid
    having bool_or(not granted and locktype <> 'virtualxid') and bool_or(
        database = (select oid from pg_database where datname = current_database())
        and relation in (select oid from pg_class where relnamespace = 'pgbroker'::regnamespace)
    )
) as waiting;
