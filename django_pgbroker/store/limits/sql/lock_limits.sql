-- purpose: let one transaction at a time change the definitions of limits
-- params:
-- returns: nothing
-- moves:
-- locks:   one advisory lock, until the end of the transaction; claims never take it
-- index:
select pg_advisory_xact_lock(hashtextextended('pgbroker.limits', 0))
