-- purpose: wait for the transactions that are about to wait for a signal, so that sending it finds their edges
-- params:  tenant text; name text
-- returns: nothing of interest
-- moves:
-- locks:   an advisory lock of the transaction: waited for
-- index:
select pg_advisory_xact_lock(hashtextextended(concat_ws(' ', 'pgbroker.signal', %(tenant)s::text, %(name)s::text), 0))
