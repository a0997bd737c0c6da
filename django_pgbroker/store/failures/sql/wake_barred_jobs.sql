-- purpose: bring jobs back from quarantine, or from behind a breaker
-- params:  keys bigint[] (what they were parked on: a negated id of a job type, or a negated fingerprint), batch bigint
-- returns: queue name, count
-- moves:   parked -> pending
-- locks:   job rows, skipping locked ones
-- index:   job_parked
-- What is barred all the same, or again, stays.
with free as materialized (
    select id
    from pgbroker.job
    where state = {{ job.parked }}
      and parked_on = any (
          array(
              select key
              from unnest(%(keys)s::bigint[]) as key
              where -key <> all (array(select id from pgbroker.job_type where quarantined_at is not null))
                and -key <> all (array(select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }}))
          )
      )
      and parked_reason in ({{ parked.quarantine }}, {{ parked.breaker }})
    limit %(batch)s::bigint
    for no key update skip locked
),
woken as (
    update pgbroker.job
    set {{ unpark }}
    where id = any (array(select id from free))
    returning queue_id
)
select coalesce(queue.name, '#' || counted.queue_id), counted.count
from (select queue_id, count(*) from woken group by queue_id) as counted
left join pgbroker.queue as queue on queue.id = counted.queue_id
order by 1
