-- purpose: compare the size of each valid, fixed-width B-tree of some tables with an estimate of its size after a
--          rebuild
-- params:  tables text[]
-- returns: the fields of IndexHealth
-- moves:
-- locks:   ACCESS SHARE on each index while its size is read
-- index:   the catalogue's own
select
    btree.relname::text,
    heap.relname::text,
    coalesce(pg_relation_size(btree.oid), 0),
    -- 12 bytes for the entry's header and line pointer, in pages that are 90 percent full
    (entries * (12 + key_bytes) / 0.9)::bigint
from pg_class as heap
join pg_index on indrelid = heap.oid and indisvalid
join pg_class as btree on btree.oid = indexrelid and btree.relam = (select oid from pg_am where amname = 'btree')
cross join lateral (
    select sum(greatest(attlen, 8)) as key_bytes from pg_attribute where attrelid = btree.oid having min(attlen) > 0
) as keys
cross join lateral (
    -- Any row that changed since the last ANALYZE may have entered a partial index.
    select least(
        {{ estimated_live_rows }},
        case when indpred is not null then greatest(btree.reltuples, 0) + pg_stat_get_mod_since_analyze(heap.oid) end
    ) as entries
) as counted
where heap.relnamespace = 'pgbroker'::regnamespace and heap.relname = any (%(tables)s::text[])
order by btree.relname
