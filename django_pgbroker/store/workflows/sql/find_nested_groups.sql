-- purpose: find a run group and all groups within it, however deep
-- params:  group_id bigint, most bigint
-- returns: id, ascending
-- moves:
-- locks:   none
-- index:   run_group_parent
-- An array and two columns to order by: for "parent_id = x order by id" the planner walks the primary key, where it
-- takes the group for a large part of the table.
with recursive nested as (
    select %(group_id)s::bigint as id
    union
    select run_group.id
    from nested
    cross join lateral (
        select id
        from pgbroker.run_group
        where run_group.parent_id is not null
          and run_group.parent_id = any (array[nested.id])
        order by run_group.parent_id, run_group.id
        limit %(most)s::bigint
    ) as run_group
),
few as (
    select id from nested limit %(most)s::bigint
)
select id from few order by id
