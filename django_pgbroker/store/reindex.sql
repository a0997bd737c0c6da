-- The SQL for reindex.py: rebuild and drop indexes without blocking workers.


-- name: inspect_ownership
-- purpose: check whether the current role has the privileges of the tables' owner
-- returns: the role, the owner, whether the role has its privileges
-- index:   system catalog indexes
select current_user::text, relowner::regrole::text, pg_has_role(relowner, 'usage')
from pg_class
where relnamespace = 'pgbroker'::regnamespace and relname = 'job';


-- name: inspect_leftover_indexes
-- purpose: list the indexes left by an interrupted REINDEX CONCURRENTLY. A running rebuild holds a lock on its copy.
-- returns: name
-- index:   system catalog indexes
select relname::text
from pg_index
join pg_class on pg_class.oid = indexrelid
where relnamespace = 'pgbroker'::regnamespace
    and case when {{ is_rebuild_copy(relname) }} then
        not exists (select from pg_locks where relation = indexrelid and mode = 'ShareUpdateExclusiveLock')
        -- The rebuild may have finished since this statement's snapshot.
        and to_regclass('pgbroker.' || quote_ident(relname)) is not null
    end
order by relname;


-- name: find_postponed_indexes
-- purpose: list the indexes whose comment postpones scheduled maintenance. Times in UTC and ISO 8601 sort as text.
-- params:  prefix text, comment text (the comment for the current time)
-- returns: name
-- index:   system catalog indexes
select relname::text
from pg_class
join pg_description on classoid = 'pg_class'::regclass and objoid = pg_class.oid
where relnamespace = 'pgbroker'::regnamespace
    and starts_with(description, %(prefix)s::text) and description > %(comment)s::text collate "C";


-- name: try_session_lock
-- purpose: try to take an advisory lock until the session ends. Never use this behind a transaction pooler.
-- params:  key bigint
-- returns: whether the lock was free
-- locks:   one session-scoped advisory lock, never waited for
select pg_try_advisory_lock(%(key)s::bigint);


-- name: inspect_reindex_waiters
-- purpose: check whether a session waits for a table lock or an advisory lock because of this session or the rebuild
-- params:  pid int (the session that rebuilds)
-- returns: whether one does
-- index:   system catalog indexes
select exists (
    select
    from pg_locks
    where case
        when not granted and (locktype = 'advisory' or (select relkind from pg_class where oid = relation) = 'r')
        then pg_blocking_pids(pid) && array[pg_backend_pid(), %(pid)s::int]
    end
);
