-- The SQL for pruning.py: delete old edges, job names, tags, signals, run groups and occurrences.


-- fragment: old_schedule_runs
-- CTEs that read the CTE "seen", which has schedule_run_columns. The last one, "old_run", has the IDs to delete.
-- A deleted schedule doesn't keep its latest occurrences. Its tenant is unknown, so every legal hold covers them.
kept as materialized (
    select
        schedule.id as schedule_id, schedule.tenant_id,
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
old_run as (
    select seen.id
    from seen
    left join kept on kept.schedule_id = seen.schedule_id
    where seen.is_old
      and case
          when kept.schedule_id is null then not {{ has_legal_holds }}
          else seen.scheduled_for < kept.since and not {{ is_held(kept.tenant_id) }}
      end
      and not exists (select from pgbroker.job where job.id = seen.job_id offset 0)
      and not exists (
          select from pgbroker.run_group where run_group.id = seen.run_group_id and run_group.ended_at is null offset 0
      )
)


-- fragment: schedule_run_columns
-- The columns of schedule_run that old_schedule_runs reads.
-- $1: the period in days
id, schedule_id, scheduled_for, job_id, run_group_id, created_at, created_at < {{ days_ago($1) }} as is_old


-- name: prune_edges
-- purpose: delete the edges of deleted jobs
-- params:  after bigint (the ID to start after), days int, batch bigint (edges that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
-- locks:   the edges
-- index:   job_dependency_pkey
with seen as materialized (
    select id, job_id, tenant_id, created_at, depends_on_group_id, callback, satisfied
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
          and not {{ is_held(seen.tenant_id) }}
          and not (
              {{ is_triggered_on_failed(seen) }}
              and exists (select from pgbroker.run_group where run_group.id = seen.depends_on_group_id offset 0)
          )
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
    (select count(*) from pruned);


-- name: prune_job_names
-- purpose: delete the names of deleted jobs
-- params:  after bigint (the ID to start after), days int, batch bigint (names that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
-- locks:   the names
-- index:   job_name_pkey
with seen as materialized (
    select id, job_id, tenant_id, created_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int) as is_old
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
          and not {{ is_held(seen.tenant_id) }}
          and not exists (select from pgbroker.job where job.id = seen.job_id
            offset 0
        )
          and not exists (select from pgbroker.archived_job where archived_job.id = seen.job_id
            offset 0
        )
    ))
    returning 1
)
select (select max(id) from seen where is_old), (select count(*) from pruned);


-- name: prune_tags
-- purpose: delete the tags of jobs that retention has deleted
-- params:  after bigint (the job ID to start after), days int, batch bigint (tags that are read)
-- returns: the last job ID that was read (null: no tag that is old enough is left), the number of tags deleted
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
      and not {{ is_held(tenant_id) }}
    returning 1
)
select (select max(job_id) from aged), (select count(*) from pruned);


-- name: prune_signals
-- purpose: delete old signals
-- params:  after bigint (the ID to start after), days int, batch bigint (signals that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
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
    where id = any (array(select id from seen where is_old)) and not {{ is_held(tenant_id) }}
    returning 1
)
select (select max(id) from seen where is_old), (select count(*) from pruned);


-- name: prune_run_groups
-- purpose: delete old finished groups that have no members, nested groups or edges left
-- params:  after bigint (the ID to start after), days int, batch bigint (groups that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
-- locks:   the deleted groups, skipping locked rows
-- index:   run_group_pkey
with seen as materialized (
    select id, tenant_id, created_at, coalesce(ended_at, 'infinity') as ended_at
    from pgbroker.run_group
    where id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
),
free as materialized (
    select id
    from pgbroker.run_group
    where id = any (array(
        select id
        from seen
        where ended_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int)
          and not {{ is_held(seen.tenant_id) }}
          and not exists (select from pgbroker.job where run_group_id = seen.id and run_group_id is not null
            offset 0
        )
          and not exists (select from pgbroker.archived_job where run_group_id = seen.id and run_group_id is not null
            offset 0
        )
          and not exists (select from pgbroker.run_group as inner_group where inner_group.parent_id = seen.id
            offset 0
        )
          and not exists (select from pgbroker.run_group_delta where run_group_id = seen.id
            offset 0
        )
          and not exists (
              select
              from pgbroker.job_dependency as edge
              where depends_on_group_id = seen.id and depends_on_group_id is not null
                and (not {{ is_triggered_on_failed(edge) }} or {{ job_exists(edge.job_id) }})
              offset 0
          )
    ))
    order by id
    for update skip locked
),
pruned as (
    delete from pgbroker.run_group
    where id = any (array(select id from free))
    returning 1
)
select
    (select max(id) from seen where created_at < (select pgbroker.clock()) - make_interval(days => %(days)s::int)),
    (select count(*) from pruned);


-- name: prune_schedule_runs
-- purpose: delete old occurrences, except unfinished ones and the latest of each schedule
-- params:  after bigint (the ID to start after), days int, kept int, batch bigint (rows that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
-- locks:   the occurrences
-- index:   schedule_run_pkey, schedule_run_occurrence_key
with seen as materialized (
    select {{ schedule_run_columns(%(days)s) }}
    from pgbroker.schedule_run
    where id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
),
{{ old_schedule_runs }},
pruned as (
    delete from pgbroker.schedule_run
    where id = any (array(select id from old_run))
    returning 1
)
select (select max(id) from seen where is_old), (select count(*) from pruned);
