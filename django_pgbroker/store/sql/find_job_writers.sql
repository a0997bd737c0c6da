-- purpose: list the other transactions that write or lock jobs, which may have read outdated values or locked skipped
--          rows
-- params:
-- returns: the virtual ID of each transaction
-- moves:
-- locks:   none
-- index:
select distinct virtualtransaction
from pg_locks
where locktype = 'relation'
  and database = (select oid from pg_database where datname = current_database())
  and relation = 'pgbroker.job'::regclass
  and mode in ('RowShareLock', 'RowExclusiveLock')
  and granted
  and pid is distinct from pg_backend_pid();
