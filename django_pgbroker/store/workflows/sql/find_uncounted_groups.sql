-- purpose: find the run groups that have deltas
-- params:  after bigint (the ID to start after), batch bigint
-- returns: id
-- moves:
-- locks:
-- index:   run_group_delta_group
-- A loose index scan: one step per group, however many deltas it has.
with recursive found as (
    (
        select run_group_id
        from pgbroker.run_group_delta
        where run_group_id > %(after)s::bigint
        order by run_group_id, id
        limit 1
    )
    union all
    select (
        select delta.run_group_id
        from pgbroker.run_group_delta as delta
        where delta.run_group_id > found.run_group_id
        order by delta.run_group_id, delta.id
        limit 1
    )
    from found
    where found.run_group_id is not null
)
select run_group_id
from found
where run_group_id is not null
limit %(batch)s::bigint
