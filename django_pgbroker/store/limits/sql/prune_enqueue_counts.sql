-- purpose: delete the rows that no longer count towards an enqueue rate
-- params:  batch bigint
-- returns: nothing
-- moves:
-- locks:   the deleted rows, which nothing else locks
-- index:   enqueue_count_tenant, enqueue_count_pkey
delete from pgbroker.enqueue_count
where id = any (array(
    select expired.id
    from pgbroker.tenant
    cross join lateral (
        select id
        from pgbroker.enqueue_count
        where tenant_id = tenant.id and expires_at <= (select pgbroker.clock())
        order by expires_at
        limit %(batch)s::bigint
    ) as expired
    limit %(batch)s::bigint
))
