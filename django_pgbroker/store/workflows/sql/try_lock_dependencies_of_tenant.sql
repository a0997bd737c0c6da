-- purpose: like lock_dependencies_of_tenant, without waiting
-- params:  tenant text
-- returns: whether the lock was free
-- moves:
-- locks:   advisory locks of the transaction, never waited for
-- index:
select pg_try_advisory_xact_lock(hashtextextended(concat_ws(' ', 'pgbroker.cycle', %(tenant)s::text), 0))
    and pg_try_advisory_xact_lock_shared(hashtextextended('pgbroker.cycle', 0))
