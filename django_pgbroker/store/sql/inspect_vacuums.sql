-- purpose: list the longest running vacuum of each table. Partitions and TOAST tables count as their table.
-- params:
-- returns: the fields of RunningVacuum
-- moves:
-- locks:   none
-- index:   the catalogue's own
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
order by root.relname, activity.xact_start
