-- purpose: delete the names of deleted jobs
-- params:  after bigint (the ID to start after), days int, batch bigint (names that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
-- moves:
-- locks:   the names
-- index:   job_name_pkey
with seen as materialized (
    select id, job_id, created_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int) as is_old
    from pgbroker.job_name
    where id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
),
pruned as (
    delete from pgbroker.job_name
    where id = any (array(
        select id
        from seen
        where is_old
          and not exists (select from pgbroker.job where job.id = seen.job_id
            offset 0
        )
          and not exists (select from pgbroker.archived_job where archived_job.id = seen.job_id
            offset 0
        )
    ))
    returning 1
)
select (select max(id) from seen where is_old), (select count(*) from pruned)
