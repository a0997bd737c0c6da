-- purpose: find the parking keys whose quarantine or breaker has ended
-- params:
-- returns: parked_on
-- moves:
-- locks:   none
-- index:   job_parked
-- There are few distinct keys, so they are found with a loose index scan. A type that no live worker knows is skipped,
-- because its jobs would be parked again. Jobs that crashed their workers wait for an operator, although their error
-- isn't quarantined.
with recursive key as (
    (select parked_on from pgbroker.job where state = {{ job.parked }} and parked_on < 0 order by parked_on limit 1)
    union all
    select (
        select parked_on
        from pgbroker.job
        where state = {{ job.parked }} and parked_on < 0 and parked_on > key.parked_on
        order by parked_on
        limit 1
    )
    from key
    where key.parked_on is not null
),
known as materialized (
    select distinct unnest(job_type_ids) as id
    from pgbroker.worker
    where stopped_at is null
)
select parked_on
from key
where exists (
        select
        from pgbroker.job_type
        where job_type.id = -key.parked_on
          and quarantined_at is null
          and job_type.id in (select id from known)
          and job_type.id <> all (array(select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }}))
    )
   or exists (
        select
        from pgbroker.error_group
        where fingerprint = (select -key.parked_on)
          and quarantined_at is null
          and error_class <> 'django_pgbroker.WorkerLost'
    )
