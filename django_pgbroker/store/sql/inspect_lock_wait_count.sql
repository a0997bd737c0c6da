-- purpose: count the sessions that inspect_lock_waits lists, without the cost of finding their blockers
-- params:
-- returns: the count
-- moves:
-- locks:   none
-- index:   the catalogue's own
select count(*)
from (
    select pid
    from pg_locks
    group by pid
    having bool_or(not granted and locktype <> 'virtualxid') and bool_or(
        database = (select oid from pg_database where datname = current_database())
        and relation in (select oid from pg_class where relnamespace = 'pgbroker'::regnamespace)
    )
) as waiting
