-- purpose: replace the probes of a half-open breaker, and remove the extra attempt from the jobs that are dropped
-- params:  breaker_id bigint, probe_ids bigint[]
-- returns: id
-- moves:
-- locks:   the breaker's row, which the caller has locked; job rows, skipping locked rows
-- index:   breaker_pkey, job_pkey
-- A half-open breaker counts nothing, so window_began_at records when its probes were chosen. A running job keeps its
-- extra attempt, because it may still fail.
with dropped as materialized (
    select id
    from pgbroker.job
    where id = any (
          array(
              select unnest(probe_ids) from pgbroker.breaker where id = %(breaker_id)s::bigint and state = {{ breaker.half_open }}
          )
      )
      and id <> all (%(probe_ids)s::bigint[])
      and state not in ({{ job.running }})
    for no key update skip locked
),
given_back as (
    update pgbroker.job
    set max_attempts = greatest(max_attempts - 1, attempt + 1)
    where id = any (array(select id from dropped))
)
update pgbroker.breaker
set probe_ids = %(probe_ids)s::bigint[], window_began_at = pgbroker.clock()
where id = %(breaker_id)s::bigint and state = {{ breaker.half_open }}
returning id
