-- purpose: lock the keys that may have room again, for wake_parked_jobs
-- params:  key_ids bigint[], queue_ids bigint[] (also lock the keys whose next token is due for a job of these queues)
-- returns: nothing
-- moves:
-- locks:   rows of limit_key by id, waited for, so this must come before any claim of the transaction
-- index:   limit_key_pkey, limit_key_due
select set_config(
    'pgbroker.held_keys',
    array(
        select id
        from pgbroker.limit_key
        where id = any ((
            select %(key_ids)s::bigint[] || array(
                select due.id
                from unnest(%(queue_ids)s::bigint[]) as polled (id)
                cross join lateral (
                    select id
                    from pgbroker.limit_key
                    where wake_queue_id = polled.id and wake_at <= pgbroker.clock()
                    order by wake_at
                    limit 1000
                ) as due
            )
        )::bigint[])
        order by id
        for no key update
    )::text,
    true
) is null
