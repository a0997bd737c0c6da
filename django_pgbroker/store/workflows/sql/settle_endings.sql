-- purpose: strike off the endings whose dependants have all been told, and remember how far the others are
-- params:  done bigint[], ids bigint[] (sorted, unique), and by the same position: told_to bigint[]
-- returns: nothing
-- moves:
-- locks:   the notices, which the caller holds
-- index:   parent_ending_pkey
with struck as (
    delete from pgbroker.parent_ending
    where id = any (%(done)s::bigint[])
)
update pgbroker.parent_ending
set told_to = (%(told_to)s::bigint[])[width_bucket(id, %(ids)s::bigint[])]
where id = any (%(ids)s::bigint[])
