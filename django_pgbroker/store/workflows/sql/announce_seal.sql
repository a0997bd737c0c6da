-- purpose: have run groups take no more members from now on, before whoever seals them waits for those that are being added:
--          a seal that only waited would be passed by ever new ones
-- params:  ids bigint[]; reason text (null: as it is); is_cancel boolean
-- returns: id; no row for one that is sealed or cancelled already
-- moves:
-- locks:   the groups' rows by id, waiting for a fold or a seal, and for nobody who adds
-- index:   run_group_pkey
-- Should the seal not come, the duty seals or cancels at once. A cancel holds from here on, whoever seals first.
update pgbroker.run_group
set seal_by = pgbroker.clock(),
    at_deadline = case when %(is_cancel)s::boolean then {{ at_deadline.cancel }} else {{ at_deadline.seal }} end,
    completion_policy = case when %(is_cancel)s::boolean then {{ policy.never }} else completion_policy end,
    reason = coalesce(%(reason)s::text, reason)
where id = any (array(
    select id
    from pgbroker.run_group
    where id = any (%(ids)s::bigint[])
      and num_nulls(sealed_at) = 1  -- in these words, or the index of all that are unsealed might be read
      and completion_policy <> {{ policy.never }}
    order by id
    for no key update
))
returning id
