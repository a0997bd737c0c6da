-- purpose: check whether a session waits for a table lock or an advisory lock because of this session or the rebuild
-- params:  pid int (the session that rebuilds)
-- returns: whether one does
-- moves:
-- locks:   none
-- index:   the catalogue's own
select exists (
    select
    from pg_locks
    where case
        when not granted and (locktype = 'advisory' or (select relkind from pg_class where oid = relation) = 'r')
        then pg_blocking_pids(pid) && array[pg_backend_pid(), %(pid)s::int]
    end
)
