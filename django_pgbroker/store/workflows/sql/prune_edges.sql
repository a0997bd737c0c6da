-- purpose: forget edges of jobs whose history is gone
-- params:  after bigint (look behind this id), days int, batch bigint (edges that are read)
-- returns: the last id that was read (null: none is left that is old enough), the number of those deleted
-- moves:
-- locks:   the edges
-- index:   job_dependency_pkey
with seen as materialized (
    select id, job_id, created_at
    from pgbroker.job_dependency
    where id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
),
pruned as (
    delete from pgbroker.job_dependency
    where id = any (array(
        select id
        from seen
        where created_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int)
          and not exists (select from pgbroker.job where job.id = seen.job_id
            offset 0
        )
          and not exists (select from pgbroker.archived_job where archived_job.id = seen.job_id
            offset 0
        )
    ))
    returning 1
)
select
    (select max(id) from seen where created_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int)),
    (select count(*) from pruned)
