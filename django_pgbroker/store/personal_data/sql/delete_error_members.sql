-- purpose: delete a tenant's shares of error groups and subtract them from the totals
-- params:  ids bigint[]
-- returns: fingerprint, once for each deleted row
-- moves:
-- locks:   the members and their groups
-- index:   error_group_member_pkey, error_group_pkey
with deleted as materialized (
    delete from pgbroker.error_group_member
    where id = any (%(ids)s::bigint[])
    returning fingerprint, seen_count
),
subtracted as (
    update pgbroker.error_group
    set seen_count = greatest(seen_count - (select sum(seen_count) from deleted where fingerprint = error_group.fingerprint), 0)
    where fingerprint = any (array(select fingerprint from deleted))
)
select fingerprint from deleted
