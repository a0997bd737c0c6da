"""The locks that migrations and ``pgbroker_dbroles`` take to change the schema of a running system."""

#: Waiting longer for a table lock would stall every claim that queues up behind the waiter.
LOCK_TIMEOUT = "set local lock_timeout = '3s'"

#: Never waits for one table while it holds another. That could deadlock, and PostgreSQL might abort the application's
#: transaction instead of the migration. Each attempt waits for a different table.
LOCK_TABLES = """do $$
declare
    tables text[] := '{%s}';
    deadline timestamptz := clock_timestamp() + current_setting('lock_timeout')::interval;
begin
    loop
        begin
            execute 'lock table ' || tables[1];
            execute 'lock table ' || array_to_string(tables, ', ') || ' nowait';
            return;
        exception when lock_not_available then
            if clock_timestamp() > deadline then
                raise;
            end if;
        end;
        tables := tables[2:] || tables[1];
        perform pg_sleep(random() * 0.01);
    end loop;
end
$$"""

#: Allows one migration at a time per database. Take it before setting the lock timeout, which would apply to it.
MIGRATE_LOCK = int.from_bytes(b"pgbroker")

#: Allows one process at a time per database to create or drop partitions.
PARTITION_LOCK = int.from_bytes(b"pgb:part")

#: Allows one migration at a time per database to build indexes concurrently.
INDEX_BUILD_LOCK = int.from_bytes(b"pgb:cidx")

#: Allows one process at a time per database to rebuild indexes.
REINDEX_LOCK = int.from_bytes(b"pgb:ridx")
