-- purpose: delete the keys in one range of IDs that hold nothing and have not been used for a while
-- params:  after bigint, batch bigint, idle_seconds float8
-- returns: how many were deleted, and the last key scanned (null if there are no more)
-- moves:
-- locks:   rows of limit_key, skipping locked rows
-- index:   limit_key_pkey
-- A transaction that changes a key after this statement's snapshot also sets used_at, which is checked under the lock.
with seen as materialized (
    select id from pgbroker.limit_key where id > %(after)s::bigint order by id limit %(batch)s::bigint
),
idle as materialized (
    select id
    from (
        {{ key_usage(limit_key.id = any (array(select id from seen))) }}
    ) as usage
    where cardinality(job_ids) = 0
      and (rate is null or room >= burst)
      and (select job.id from pgbroker.job where state = {{ job.parked }} and parked_on = usage.id order by claim_order, job.id limit 1) is null
),
deleted as (
    delete from pgbroker.limit_key
    where id = any (
        array(
            select id
            from pgbroker.limit_key
            where id = any (array(select id from idle))
              and used_at <= pgbroker.clock() - make_interval(secs => %(idle_seconds)s::float8)
            for update skip locked
        )
    )
    returning id
)
select (select count(*) from deleted), (select max(id) from seen having count(*) = %(batch)s::bigint)
