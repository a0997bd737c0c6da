-- purpose: try to take a maintenance task's lock until the transaction ends
-- params:  key bigint (a hash of the task's name)
-- returns: whether the lock was free
-- moves:
-- locks:   one transaction-scoped advisory lock, never waited for
-- index:
select pg_try_advisory_xact_lock(%(key)s::bigint)
