-- purpose: list the indexes left by an interrupted REINDEX CONCURRENTLY. A running rebuild holds a lock on its copy.
-- params:
-- returns: name
-- moves:
-- locks:   none
-- index:   the catalogue's own
select relname::text
from pg_index
join pg_class on pg_class.oid = indexrelid
where relnamespace = 'pgbroker'::regnamespace
    and case when {{ is_rebuild_copy(relname) }} then
        not exists (select from pg_locks where relation = indexrelid and mode = 'ShareUpdateExclusiveLock')
        -- The rebuild may have finished since this statement's snapshot.
        and to_regclass('pgbroker.' || quote_ident(relname)) is not null
    end
order by relname
