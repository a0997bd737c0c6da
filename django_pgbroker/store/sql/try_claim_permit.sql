-- purpose: try to take one of the few permits for a large claim, and pass the result to claim_jobs
-- params:  group text (the same for workers that can claim the same jobs), permits bigint
-- returns: whether this transaction has a permit
-- moves:
-- locks:   one transaction-scoped advisory lock, never waited for
-- index:
-- The keys change every second, so a frozen worker cannot keep its permit.
select (set_config('pgbroker.claim_permit', array[exists (
    select
    from generate_series(1, %(permits)s::bigint) as permit
    where pg_try_advisory_xact_lock(
        hashtextextended(concat('pgbroker.claim ', %(group)s::text, date_trunc('second', pgbroker.clock())), permit)
    )
)]::text, true)::boolean[])[1]
