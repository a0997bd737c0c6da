-- purpose: take an advisory lock until the transaction ends
-- params:  key bigint, is_shared boolean
-- returns: nothing
-- moves:
-- locks:   the advisory lock
-- index:
select case when %(is_shared)s::boolean then pg_advisory_xact_lock_shared(%(key)s::bigint) else pg_advisory_xact_lock(%(key)s::bigint) end
