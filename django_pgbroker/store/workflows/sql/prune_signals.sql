-- purpose: delete old signals
-- params:  after bigint (the ID to start after), days int, batch bigint (signals that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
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
