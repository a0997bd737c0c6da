-- purpose: let one transaction of a tenant at a time add dependencies that could close a cycle
-- params:  tenant text; most int (tenant locks that a transaction may hold)
-- returns: nothing
-- moves:
-- locks:   advisory locks of the transaction, waited for: the tenant's and a share of the lock of all tenants, or, beyond
--          the limit, the lock of all tenants exclusively
-- index:
with wanted as (
    select hashtextextended(concat_ws(' ', 'pgbroker.cycle', %(tenant)s::text), 0) as key
),
{{ allowed_locks('pgbroker.cycle_locks', %(most)s::int) }}
select
    case
        when (select count(pg_advisory_xact_lock(key)) from allowed) > 0
            then pg_advisory_xact_lock_shared(hashtextextended('pgbroker.cycle', 0))
        else pg_advisory_xact_lock(hashtextextended('pgbroker.cycle', 0))
    end
