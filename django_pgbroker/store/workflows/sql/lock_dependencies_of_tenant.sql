-- purpose: let one transaction of a tenant at a time tie members of run groups to what is outside of their group
-- params:  tenant text
-- returns: nothing of interest
-- moves:
-- locks:   an advisory lock of the transaction: waited for
-- index:
select pg_advisory_xact_lock(hashtextextended(concat_ws(' ', 'pgbroker.cycle', %(tenant)s::text), 0))
