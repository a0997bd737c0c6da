-- purpose: make run groups reject new members before the seal waits for those being added; otherwise a stream of new
--          members could starve the seal
-- params:  ids bigint[]; reason text (null: keep the current one); is_cancel boolean
-- returns: id; no row for a group that is already sealed or cancelled
-- moves:
-- locks:   the groups' rows by id, waiting for an aggregation or a seal, but not for transactions that add members
-- index:   run_group_pkey
-- If the seal never follows, maintenance seals or cancels the groups at once. A cancellation stays in effect from here
-- on, whichever transaction seals first.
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
