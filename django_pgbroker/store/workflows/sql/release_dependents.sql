-- purpose: unblock the jobs whose last unmet parent is among the given ones. This is a separate statement so that its
--          snapshot includes every edge committed before the parents were locked.
-- params:  ids bigint[] (jobs that have just completed), most bigint (edges, to keep the poll cycle short)
-- returns: the names of the queues that have new pending jobs, and the IDs of the parents that got a dependency update
-- moves:   blocked -> pending | scheduled
-- locks:   blocked jobs by id, then edges, skipping locked rows, so that a caller's transaction never blocks a worker
-- index:   job_dependency_parent, job_pkey
-- If an edge or its job is locked, or there may be more edges, a dependency update is added for maintenance to finish.
with edge as materialized (
    select id, job_id, depends_on_job_id
    from pgbroker.job_dependency
    where depends_on_job_id = any (%(ids)s::bigint[])
      and depends_on_job_id is not null
      and not satisfied
    limit %(most)s::bigint
),
met as materialized (
    select edge.*
    from edge
    cross join lateral (
        select
        from pgbroker.archived_job
        where archived_job.id = edge.depends_on_job_id
          and state = {{ job.completed }}
          and finished_at > pgbroker.clock() - interval '1 hour'
          and finished_at <= pgbroker.clock()
        offset 0
    ) as parent
),
child as materialized (
    select id
    from pgbroker.job
    where id = any (array(select job_id from met)) and {{ is_blocked }}
    order by id
    for no key update skip locked
),
live as materialized (
    select id
    from pgbroker.job
    where id = any (array(select job_id from met))
),
free as materialized (
    select id
    from pgbroker.job_dependency
    where id = any (array(
        select met.id
        from met
        where met.job_id in (select child.id from child) or met.job_id not in (select live.id from live)
    ))
      and not satisfied
    order by id
    for update skip locked
),
noted as (
    insert into pgbroker.parent_ending (job_id)
    select id
    from unnest(%(ids)s::bigint[]) as id
    where (select count(*) from edge) >= %(most)s::bigint
       or id in (select met.depends_on_job_id from met where met.id not in (select free.id from free))
    returning job_id
),
satisfied as (
    update pgbroker.job_dependency
    set satisfied = true
    where id = any (array(select id from free))
    returning job_id
),
lowered as materialized (
    select coalesce(array_agg(job_id order by job_id), '{}') as job_ids, coalesce(array_agg(edges order by job_id), '{}') as edges
    from (select job_id, count(*)::int as edges from satisfied group by job_id) as counted
),
moved as (
    update pgbroker.job
    set unmet = unmet - (select edges from lowered)[width_bucket(id, (select job_ids from lowered))],
        {{ unblock_unless(unmet - (select edges from lowered)[width_bucket(id, (select job_ids from lowered))] > 0) }}
    where id = any ((select job_ids from lowered)::bigint[]) and id = any (array(select id from child))
    returning id, queue_id, state
)
select distinct (select name from pgbroker.queue where queue.id = moved.queue_id), null::bigint from moved where state = {{ job.pending }}
union all
select null, job_id from noted
