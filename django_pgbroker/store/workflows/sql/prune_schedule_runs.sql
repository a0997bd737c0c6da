-- purpose: delete old occurrences, except unfinished ones and the latest of each schedule
-- params:  after bigint (the ID to start after), days int, kept int, batch bigint (rows that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
-- moves:
-- locks:   the occurrences
-- index:   schedule_run_pkey, schedule_run_occurrence_key
-- A deleted schedule doesn't keep its latest occurrences.
with seen as materialized (
    select
        id, schedule_id, scheduled_for, job_id, run_group_id,
        created_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int) as is_old
    from pgbroker.schedule_run
    where id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
),
kept as materialized (
    select
        schedule.id as schedule_id,
        (
            select min(scheduled_for)
            from (
                select run.scheduled_for
                from pgbroker.schedule_run as run
                where run.schedule_id = schedule.id
                order by run.scheduled_for desc
                limit %(kept)s::int
            ) as last
        ) as since
    from pgbroker.schedule
    where schedule.id = any (array(select distinct schedule_id from seen where is_old))
),
pruned as (
    delete from pgbroker.schedule_run
    where id = any (array(
        select seen.id
        from seen
        left join kept on kept.schedule_id = seen.schedule_id
        where seen.is_old
          and (kept.schedule_id is null or seen.scheduled_for < kept.since)
          and not exists (select from pgbroker.job where job.id = seen.job_id
            offset 0
        )
          and not exists (
              select
              from pgbroker.run_group
              where run_group.id = seen.run_group_id and run_group.ended_at is null
              offset 0
          )
    ))
    returning 1
)
select (select max(id) from seen where is_old), (select count(*) from pruned)
