-- purpose: lock live jobs for a cancel without waiting
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   job rows, skipping locked rows. The lock on a running job doesn't conflict with its open step.
-- index:   job_pkey
with held as materialized (
    select {{ matched_columns }} from pgbroker.job where id = any (%(ids)s::bigint[]) order by id for no key update skip locked
),
free as materialized (
    select id from pgbroker.job where id = any (array(select id from held)) order by id for update skip locked
)
select * from held where state = {{ job.running }} or id = any (array(select id from free))
