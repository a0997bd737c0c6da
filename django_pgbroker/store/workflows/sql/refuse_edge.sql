-- purpose: end the time of a deferred reference that can never be met; whoever settles edges past their deadline does the rest
-- params:  id bigint (of the edge), reason text
-- returns: id; no row when the edge is busy or gone
-- moves:
-- locks:   the edge, skipped where somebody else holds it
-- index:   job_dependency_pkey
with edge as materialized (
    select id
    from pgbroker.job_dependency
    where id = %(id)s::bigint and wanted is not null and not satisfied and failed_at is null
    for no key update skip locked
)
update pgbroker.job_dependency
set deadline_at = pgbroker.clock(), reason = %(reason)s::text
where id = any (array(select id from edge))
returning id
