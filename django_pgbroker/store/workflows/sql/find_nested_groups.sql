-- purpose: find a run group and its nested groups at any depth
-- params:  group_id bigint, most bigint
-- returns: id, ascending
-- moves:
-- locks:   none
-- index:   run_group_parent
-- The array and the two sort columns keep the planner off the primary key, as in count_group_members.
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
