-- purpose: delete the finished dependency updates, and save the positions of the others
-- params:  done bigint[], ids bigint[] (sorted, unique), and by the same position: told_to bigint[]
-- returns: nothing
-- moves:
-- locks:   the updates, which the caller has locked
-- index:   parent_ending_pkey
with struck as (
    delete from pgbroker.parent_ending
    where id = any (%(done)s::bigint[])
)
update pgbroker.parent_ending
set told_to = (%(told_to)s::bigint[])[width_bucket(id, %(ids)s::bigint[])]
where id = any (%(ids)s::bigint[])
