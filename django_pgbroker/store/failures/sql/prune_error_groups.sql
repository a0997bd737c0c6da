-- purpose: forget errors that nobody has seen for so long, and that nobody has said anything about
-- params:  days int, batch bigint
-- returns: how many groups are gone
-- moves:
-- locks:   groups, the longest unseen first, skipping locked ones; then their members
-- index:   error_group_seen, job_parked, error_group_member_key
-- A group that is seen again meanwhile stays: its row is asked again under the lock. One that jobs are parked on stays, as
-- they are released by it.
with pruned as (
    delete from pgbroker.error_group
    where fingerprint = any (array(
        select fingerprint
        from pgbroker.error_group
        where last_seen_at < (select pgbroker.clock() - %(days)s::int * interval '1 day')
          and dead_count = 0
          and muted_at is null
          and quarantined_at is null
          and note is null
          and (
              select parked_on
              from pgbroker.job
              where state = {{ job.parked }} and parked_on = (select -fingerprint)
              order by parked_on, claim_order, id
              limit 1
          ) is null
        order by last_seen_at, fingerprint
        limit %(batch)s::bigint
        for update skip locked
    ))
    returning fingerprint
),
members as (
    delete from pgbroker.error_group_member
    where fingerprint = any (array(select fingerprint from pruned))
)
select count(*) from pruned
