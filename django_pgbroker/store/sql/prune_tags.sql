-- purpose: delete the tags of jobs that retention has deleted
-- params:  after bigint (the job ID to start after), days int, batch bigint (tags that are read)
-- returns: the last job ID that was read (null: no tag that is old enough is left), the number of tags deleted
-- moves:
-- locks:   the tags
-- index:   job_tag_job
with aged as materialized (
    select distinct job_id
    from (
        select job_id, created_at from pgbroker.job_tag where job_id > %(after)s::bigint order by job_id limit %(batch)s::bigint
    ) as seen
    where created_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int)
),
pruned as (
    delete from pgbroker.job_tag
    where job_id = any (array(select job_id from aged where not {{ job_exists(aged.job_id) }}))
    returning 1
)
select (select max(job_id) from aged), (select count(*) from pruned)
