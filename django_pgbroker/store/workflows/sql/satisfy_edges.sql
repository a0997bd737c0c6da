-- purpose: satisfy edges, and unblock the jobs that have no other unmet dependencies
-- params:  ids bigint[] (of edges)
-- returns: how many edges were satisfied, and the names of the queues that have new pending jobs
-- moves:   blocked -> pending | scheduled
-- locks:   edges by id, then job rows by id, skipping locked rows, which maintenance finds later
-- index:   job_dependency_pkey, job_pkey
with edge as materialized (
    select id, job_id
    from pgbroker.job_dependency
    where id = any (%(ids)s::bigint[]) and not satisfied and failed_at is null
    order by id
    for no key update skip locked
),
child as materialized (
    select id
    from pgbroker.job
    where id = any (array(select job_id from edge))
    order by id
    for no key update skip locked
),
-- The edges of live jobs that another transaction has locked.
busy as materialized (
    select edge.id
    from edge
    where job_id <> all (coalesce((select array_agg(id) from child), '{}'))
      and exists (select from pgbroker.job where job.id = edge.job_id offset 0
)
),
satisfied as (
    update pgbroker.job_dependency
    set satisfied = true
    where id = any (array(select id from edge where id <> all (coalesce((select array_agg(id) from busy), '{}'))))
    returning job_id
),
lowered as materialized (
    select
        count(*) as jobs,
        coalesce(sum(edges), 0) as edges_in_all,
        coalesce(array_agg(job_id order by job_id), '{}') as job_ids,
        coalesce(array_agg(edges order by job_id), '{}') as edges
    from (select job_id, count(*)::int as edges from satisfied group by job_id) as each_job
),
moved as (
    update pgbroker.job
    set unmet = unmet - (select edges from lowered)[width_bucket(id, (select job_ids from lowered))],
        {{ unblock_unless(unmet - (select edges from lowered)[width_bucket(id, (select job_ids from lowered))] > 0) }}
    where id = any (array(select id from child where id = any ((select job_ids from lowered)::bigint[]))) and state = {{ job.blocked }}
    returning queue_id, state
)
select
    (select edges_in_all from lowered)::int,
    coalesce(
        (
            select array_agg(distinct queue.name)
            from moved
            cross join lateral (select name from pgbroker.queue where queue.id = moved.queue_id offset 0
) as queue
            where moved.state = {{ job.pending }}
        ),
        '{}'
    )
