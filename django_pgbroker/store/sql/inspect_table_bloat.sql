-- purpose: compare the size of each unpartitioned table with an estimate of the size that its live rows need
-- params:
-- returns: the fields of TableHealth
-- moves:
-- locks:   ACCESS SHARE on each table while its size is read
-- index:   the catalogue's own
with widths as materialized (
    select tablename, attname, (1 - null_frac) * avg_width as bytes from pg_stats where schemaname = 'pgbroker'
),
measured as (
    -- Row-level security hides pg_stats. The variable-width columns of job are short, but others can have any size.
    select attrelid, coalesce(widths.bytes, nullif(attlen, -1), case when relname = 'job' then 16 end) as bytes
    from pg_class
    join pg_attribute on attrelid = pg_class.oid and attnum > 0 and not attisdropped
    left join widths on widths.tablename = relname and widths.attname = pg_attribute.attname
    where relnamespace = 'pgbroker'::regnamespace and relkind = 'r' and not relispartition
),
tuples as (
    -- 40 bytes for the tuple header, the line pointer and padding
    select attrelid, case when count(bytes) = count(*) then 40 + sum(bytes) end as bytes from measured group by attrelid
),
toast as (
    select oid, 2100 * {{ estimated_live_rows }} as bytes from pg_class as heap where relkind = 't'
)
select
    heap.relname::text,
    coalesce(pg_table_size(heap.oid), 0),
    coalesce(pg_total_relation_size(toast.oid), 0),
    live,
    pg_stat_get_dead_tuples(heap.oid),
    (case when live = 0 then 0 else live * tuples.bytes * 100 / fillfactor + coalesce(toast.bytes, 0) end)::bigint
from tuples
join pg_class as heap on heap.oid = tuples.attrelid
left join toast on toast.oid = heap.reltoastrelid
cross join lateral (select {{ estimated_live_rows }} as live) as counted
cross join lateral (
    select coalesce(max(option_value)::int, 100) as fillfactor
    from pg_options_to_table(heap.reloptions)
    where option_name = 'fillfactor'
) as options
order by heap.relname
