-- purpose: delete old error groups that have no dead letters, mute, quarantine or note
-- params:  days int, batch bigint
-- returns: the number of groups deleted
-- moves:
-- locks:   groups, least recently seen first, skipping locked rows; then their members
-- index:   error_group_seen, job_parked, error_group_member_key
-- The conditions are checked again under the lock, so a group that was just seen is kept. So is a group that jobs are
-- parked on, because they are released through it.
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
