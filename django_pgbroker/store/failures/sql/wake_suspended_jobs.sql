-- purpose: unpark jobs after a quarantine ends or a breaker closes
-- params:  keys bigint[] (values of parked_on: a negated job type ID or a negated fingerprint), batch bigint
-- returns: queue name, count
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_parked
-- Job types that are still suspended, or suspended again, stay parked.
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
