-- purpose: forget signals that were sent long ago
-- params:  after bigint (look behind this id), days int, batch bigint (signals that are read)
-- returns: the last id that was read (null: none is left that is old enough), the number of those deleted
-- moves:
-- locks:   the signals
-- index:   signal_pkey
with seen as materialized (
    select id, sent_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int) as is_old
    from pgbroker.signal
    where id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
),
pruned as (
    delete from pgbroker.signal
    where id = any (array(select id from seen where is_old))
    returning 1
)
select (select max(id) from seen where is_old), (select count(*) from pruned)
