-- purpose: keep signals from being sent until the caller's transaction, which waits for them, has ended
-- params:  tenant text; signals text[]
-- returns: nothing of interest
-- moves:
-- locks:   shared advisory locks of the transaction, in the order of their keys: waited for
-- index:
select pg_advisory_xact_lock_shared(key)
from (
    select distinct hashtextextended(concat_ws(' ', 'pgbroker.signal', %(tenant)s::text, wanted.name), 0) as key
    from unnest(%(signals)s::text[]) as wanted (name)
    order by key
    offset 0
) as wanted
