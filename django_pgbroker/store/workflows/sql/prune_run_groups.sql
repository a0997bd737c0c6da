-- purpose: delete old finished groups that have no members, nested groups or edges left
-- params:  after bigint (the ID to start after), days int, batch bigint (groups that are read)
-- returns: the last ID read (null: no old rows are left), the number deleted
-- moves:
-- locks:   the deleted groups, skipping locked rows
-- index:   run_group_pkey
with seen as materialized (
    select id, created_at, coalesce(ended_at, 'infinity') as ended_at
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
              from pgbroker.job_dependency
              where depends_on_group_id = seen.id and depends_on_group_id is not null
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
    (select count(*) from pruned)
