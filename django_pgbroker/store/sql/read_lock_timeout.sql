-- purpose: read this transaction's lock timeout
-- params:
-- returns: milliseconds; 0 if there is no timeout
-- moves:
-- locks:   none
-- index:
select setting::int
from pg_settings
where name = 'lock_timeout';
