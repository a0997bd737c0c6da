-- The SQL for replicas.py: compare a replica with its primary.


-- name: read_replication_position
-- purpose: read up to which WAL position this server shows committed transactions
-- returns: the fields of Position
-- index:   system catalog indexes
-- A standby only receives WAL that has been flushed. With asynchronous commits, visible transactions can be ahead of that.
select
    oid::bigint || ':' || datname,
    case when not pg_is_in_recovery() then extract(epoch from pg_postmaster_start_time())::text end,
    case
        when pg_is_in_recovery() then pg_last_wal_replay_lsn()
        when current_setting('synchronous_commit') = 'off' then pg_current_wal_insert_lsn()
        else pg_current_wal_flush_lsn()
    end - '0/0'::pg_lsn
from pg_database
where datname = current_database();
