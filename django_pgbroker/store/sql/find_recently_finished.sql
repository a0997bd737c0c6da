-- purpose: find old jobs that finished in the last day, by reading the last pages of the archive's current partitions
-- params:  pages int (of each partition), below_id bigint, bound int
-- returns: job ID, most recently finished first
-- moves:
-- locks:   none
-- index:   none covers finished_at, but rows are appended, so a TID range scan finds the newest
select recent.id
from (
    select child.oid, pg_relation_size(child.oid) / current_setting('block_size')::int as pages
    from pg_partition_tree('pgbroker.archived_job') as tree
    join pg_class as child on child.oid = tree.relid
    where pg_relation_size(child.oid) > 0
        and coalesce(
            substring(pg_get_expr(child.relpartbound, child.oid) from 'TO \(''([^'']*)''\)')::timestamptz, 'infinity'
        ) > pgbroker.clock() - interval '24 hours'
    limit 4 -- the dead letters, the default partition and two periods
) as part
cross join lateral (
    select id, finished_at, tableoid as part_oid
    from pgbroker.archived_job
    where ctid >= ('(' || greatest(0, part.pages - %(pages)s::int) || ',0)')::tid
        and ctid < ('(' || part.pages || ',0)')::tid
        and finished_at > pgbroker.clock() - interval '24 hours'
    offset 0
) as recent
where recent.part_oid = part.oid and recent.id < %(below_id)s::bigint
order by recent.finished_at desc
limit %(bound)s::int
