-- purpose: have run groups take no more members from now on, before whoever seals them waits for those that are being added:
--          a seal that only waited would be passed by ever new ones
-- params:  ids bigint[], at_deadline smallint
-- returns: id
-- moves:
-- locks:   the groups' rows by id, waiting for a fold or a seal, and for nobody who adds
-- index:   run_group_pkey
-- Should the seal not come, the duty seals or cancels at once.
update pgbroker.run_group
set seal_by = pgbroker.clock(), at_deadline = %(at_deadline)s::smallint
where id = any (array(
    select id
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
      and num_nulls(sealed_at) = 1  -- in these words, or the index of all that are unsealed might be read
    order by id
    for no key update
))
returning id
