-- purpose: tell how long this transaction waits for a lock
-- params:
-- returns: milliseconds; 0 where that has no limit
-- moves:
-- locks:   none
-- index:
select setting::int
from pg_settings
where name = 'lock_timeout';
