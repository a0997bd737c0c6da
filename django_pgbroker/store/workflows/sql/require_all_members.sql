-- purpose: have open run groups that are being cancelled need all of their members, so that the cancel completes none
-- params:  ids bigint[]
-- returns: id; no row for one that needs as much already, or is decided
-- moves:
-- locks:   the groups' rows by id, waiting for a fold or a seal, and for nobody who adds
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
