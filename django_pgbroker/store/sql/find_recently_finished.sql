-- purpose: find old jobs that finished in the last day, by reading the last pages of the archive's current partitions
-- params:  pages int (of each partition), finished_below bigint, dead_below bigint (IDs), bound int
-- returns: job ID, most recently finished first
-- moves:
-- locks:   none
-- index:
select recent.id
from (
    select child.oid, pg_relation_size(child.oid) / current_setting('block_size')::int as pages
    from pg_partition_tree('pgbroker.archived_job') as tree
    -- With a plain join, PostgreSQL may measure and lock every table in the database.
    cross join lateral (select oid, relpartbound from pg_class where oid = tree.relid offset 0) as child
    where pg_relation_size(child.oid) > 0
        and coalesce(
            substring(pg_get_expr(child.relpartbound, child.oid) from 'TO \(''([^'']*)''\)')::timestamptz, 'infinity'
        ) > pgbroker.clock() - interval '24 hours'
    limit 4 -- the dead letters, the default partition and two periods
) as part
cross join lateral (
    -- No index covers finished_at, but rows are appended, so a TID range scan finds the newest.
    select id, state, finished_at, tableoid as part_oid
    from pgbroker.archived_job
    where ctid >= ('(' || greatest(0, part.pages - %(pages)s::int) || ',0)')::tid
        and ctid < ('(' || part.pages || ',0)')::tid
        -- The OR still prunes partitions, but keeps the planner from scanning the primary key.
        and (finished_at > pgbroker.clock() - interval '24 hours' or finished_at = 'infinity')
    offset 0
) as recent
where recent.part_oid = part.oid
    and recent.id < case when recent.state = {{ job.dead }} then %(dead_below)s::bigint else %(finished_below)s::bigint end
order by recent.finished_at desc, recent.id
limit %(bound)s::int
