-- purpose: wake the parked jobs of unused keys, and of each key whose first parked job no longer needs it
-- params:  key_ids bigint[], unused_ids bigint[], batch bigint
-- returns: queue name, count
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_parked
-- A key's room stays unused when no worker is free for the jobs that were woken, for example because their queue has none.
-- Waking more takes those jobs out of the way of the others. A claim parks the jobs that still have to wait again.
with outdated as materialized (
    select waited_for.id
    from unnest(%(key_ids)s::bigint[]) as waited_for (id)
    cross join lateral ({{ parked_jobs(waited_for.id) }} limit 1) as first
    where waited_for.id = any (%(unused_ids)s::bigint[])
       or waited_for.id <> all (array(select key_id from ({{ job_keys(array[first.id]) }}) as keys))
),
misplaced as materialized (
    select parked.id
    from outdated
    cross join lateral ({{ parked_jobs(outdated.id) }} limit %(batch)s::bigint for no key update skip locked) as parked
    limit %(batch)s::bigint
),
woken as (
    update pgbroker.job
    set {{ unpark }}
    where id = any (array(select id from misplaced))
    returning queue_id
)
select (select name from pgbroker.queue where queue.id = queue_id), count(*) from woken group by queue_id
