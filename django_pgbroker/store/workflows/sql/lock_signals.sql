-- purpose: serialize sending a signal with starting to wait for it, so that one of the two transactions sees the other
-- params:  tenant text; names text[]; is_sending boolean; most int (signal locks that a transaction may hold)
-- returns: one row for each lock that is held now
-- moves:
-- locks:   advisory locks of the transaction in the order of their keys, exclusive to send and shared to wait; waits
--          for locked rows
-- index:
with wanted as materialized (
    select distinct hashtextextended(concat_ws(' ', 'pgbroker.signal', %(tenant)s::text, given.name), 0) as key
    from unnest(%(names)s::text[]) as given (name)
),
{{ allowed_locks('pgbroker.signal_locks', %(most)s::int) }}
select case when %(is_sending)s::boolean then pg_advisory_xact_lock(key) else pg_advisory_xact_lock_shared(key) end
from (select key from allowed order by key offset 0) as sorted
