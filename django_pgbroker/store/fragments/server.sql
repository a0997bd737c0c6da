-- Shared fragments for PostgreSQL's locks, indexes and WAL.


-- fragment: allowed_locks
-- Of the advisory locks in wanted (key), those that the transaction holds already or can take without holding more than
-- $2. Their keys are kept in the transaction-local setting $1, which a rollback to a savepoint undoes with the locks.
held as materialized (
    select key
    from unnest(nullif(current_setting($1, true), '')::bigint[]) as held (key)
),
added as materialized (
    select key from wanted
    except
    select key from held
    order by key
    limit greatest($2 - (select count(*) from held), 0)
),
allowed as materialized (
    select key
    from unnest(set_config($1, array(select key from held union all select key from added)::text, true)::bigint[])
        as kept (key)
    where key in (select key from wanted)
)


-- fragment: is_rebuild_copy
-- Whether the index named $1 is the unused copy of a REINDEX CONCURRENTLY, running or interrupted. Needs pg_index.
(not indisvalid and $1 ~ '_cc(new|old)[0-9]*$')


-- fragment: wal_position
-- The last WAL location that this server has written or, on a standby, replayed.
case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end
