-- purpose: wake the jobs of each key whose first parked job no longer needs it, because limits or its arguments have changed
-- params:  key_ids bigint[], batch bigint
-- returns: queue name, count
-- moves:   parked -> pending
-- locks:   job rows, skipping rows that others hold
-- index:   job_parked
-- Jobs that still need the key are parked again by the next claim.
with outdated as materialized (
    select waited_for.id
    from unnest(%(key_ids)s::bigint[]) as waited_for (id)
    cross join lateral ({{ parked_jobs(waited_for.id) }} limit 1) as first
    where waited_for.id <> all (array(select key_id from ({{ job_keys(array[first.id]) }}) as keys))
),
misplaced as materialized (
    select parked.id
    from outdated
    cross join lateral ({{ parked_jobs(outdated.id) }} limit %(batch)s::bigint for no key update skip locked) as parked
    limit %(batch)s::bigint
),
woken as (
    update pgbroker.job
    set state = {{ job.pending }}, parked_reason = null, parked_on = null
    where id = any (array(select id from misplaced))
    returning queue_id
)
select (select name from pgbroker.queue where queue.id = queue_id), count(*) from woken group by queue_id
