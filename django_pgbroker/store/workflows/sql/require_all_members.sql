-- purpose: make open run groups require all their members, so that cancelling those can't complete a group
-- params:  ids bigint[]
-- returns: id; no row for a group that already requires all, is cancelled or has finished
-- moves:
-- locks:   the groups' rows by id, waiting for an aggregation or a seal, but not for transactions that add members
-- index:   run_group_pkey
update pgbroker.run_group
set completion_policy = {{ policy.all }}, threshold = null
where id = any (array(
    select id
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
      and completion_policy not in ({{ policy.all }}, {{ policy.never }})
      and state not in ({{ group.completed }}, {{ group.failed }})  -- in these words, or the index of all that are open might be read
    order by id
    for no key update
))
returning id
