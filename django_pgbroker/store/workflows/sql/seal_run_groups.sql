-- purpose: close run groups to new members, so that they can finish
-- params:  ids bigint[]; reason text (for those that have none); is_cancel boolean
-- returns: id; no row for a group that is already sealed
-- moves:
-- locks:   the groups' rows by id, waiting for transactions that add members
-- index:   run_group_pkey
-- The empty delta makes the next aggregation evaluate the group, which may never get another delta.
with target as materialized (
    select id
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
      and num_nulls(sealed_at) = 1  -- in these words, or the index of all that are unsealed might be read
    order by id
    for update
),
sealed as (
    update pgbroker.run_group
    set sealed_at = pgbroker.clock(),
        reason = coalesce(reason, %(reason)s::text),
        completion_policy = case when %(is_cancel)s::boolean then {{ policy.never }} else completion_policy end
    where id = any (array(select id from target))
    returning id
),
told as (
    insert into pgbroker.run_group_delta (run_group_id)
    select id from sealed
)
select id from sealed order by id
