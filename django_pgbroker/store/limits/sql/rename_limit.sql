-- purpose: rename a limit, which keeps its override and the usage of its keys
-- params:  id bigint, name text, replaced bigint[] (limits to delete; one of them may have that name)
-- returns: nothing
-- moves:
-- locks:   the rows that change
-- index:   job_limit_pkey
-- The update reads "removed", so that the name is free before it is taken.
with removed as (
    delete from pgbroker.job_limit where id = any (%(replaced)s::bigint[]) returning id
),
removed_links as (
    delete from pgbroker.limit_job_type where limit_id in (select id from removed)
)
update pgbroker.job_limit
set name = %(name)s::text
where id = %(id)s::bigint and (select count(*) from removed) >= 0
