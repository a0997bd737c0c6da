-- purpose: estimate the number of jobs in each state from a sample of pages, without the planner's statistics
-- params:  pages int (sampled from each table)
-- returns: state, estimate
-- moves:
-- locks:   none
-- index:
with shares as (
    select
        name,
        least(
            1,
            %(pages)s::int * current_setting('block_size')::float8
                / greatest(1, sum(pg_relation_size(coalesce(tree.relid, ('pgbroker.' || name)::regclass))))
        ) as share
    from unnest(array['job', 'archived_job_finished', 'archived_job_dead']) as name
    left join lateral pg_partition_tree(('pgbroker.' || name)::regclass) as tree on true
    group by name
),
-- A fixed seed reads the same pages each time, so they stay cached and the counts don't flicker.
-- The limits only keep the plan's estimated cost below that of JIT compilation.
sampled as (
    (
        select 'job' as name, state
        from pgbroker.job tablesample system (100 * (select share from shares where name = 'job')) repeatable (0)
        limit 200 * %(pages)s::int
    )
    union all
    (
        select 'archived_job_finished', state
        from pgbroker.archived_job_finished
            tablesample system (100 * (select share from shares where name = 'archived_job_finished')) repeatable (0)
        limit 200 * %(pages)s::int
    )
    union all
    (
        select 'archived_job_dead', state
        from pgbroker.archived_job_dead
            tablesample system (100 * (select share from shares where name = 'archived_job_dead')) repeatable (0)
        limit 200 * %(pages)s::int
    )
)
select state, (jobs / share)::bigint as estimate
from (select name, state, count(*) as jobs from sampled group by name, state) as counted
join shares using (name)
