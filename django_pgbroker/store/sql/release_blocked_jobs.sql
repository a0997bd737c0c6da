-- purpose: satisfy all remaining dependencies of blocked jobs
-- params:  ids bigint[], reason text
-- returns: id; a job with an edge that another transaction is satisfying is unblocked by that transaction
-- moves:   blocked -> pending | scheduled
-- locks:   edges, skipping those that an acknowledgement is satisfying; job rows, which the caller has locked
-- index:   job_dependency_child, job_pkey
with edge as materialized (
    select id, job_id
    from pgbroker.job_dependency
    where id = any (array(
        select id from pgbroker.job_dependency where job_id = any (%(ids)s::bigint[]) and not satisfied
    )) and not satisfied
    order by id
    for update skip locked
),
satisfied as (
    update pgbroker.job_dependency
    set satisfied = true, reason = %(reason)s::text
    where id = any (array(select id from edge))
),
counted as materialized (
    select coalesce(array_agg(job_id order by job_id), '{}') as job_ids,
           coalesce(array_agg(edges order by job_id), '{}') as edges
    from (
        select job_id, sum(edges)::int as edges
        from (
            select child.job_id, (
                select count(*) from pgbroker.job_dependency where job_id = child.job_id and not satisfied
            ) as edges
            from (select distinct job_id from unnest(%(ids)s::bigint[]) as item (job_id)) as child
            union all
            select job_id, -1 from edge
        ) as change
        group by job_id
    ) as rest
)
update pgbroker.job
set unmet = (select edges from counted)[width_bucket(id, (select job_ids from counted))],
    {{ unblock_unless((select edges from counted)[width_bucket(id, (select job_ids from counted))] > 0) }}
where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
returning id
