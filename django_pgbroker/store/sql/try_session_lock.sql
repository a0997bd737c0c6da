-- purpose: try to take an advisory lock until the session ends. Never use this behind a transaction pooler.
-- params:  key bigint
-- returns: whether the lock was free
-- moves:
-- locks:   one session-scoped advisory lock, never waited for
-- index:
select pg_try_advisory_lock(%(key)s::bigint)
