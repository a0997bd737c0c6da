-- purpose: expire the deadline of a deferred edge that can never be met; maintenance then fails it like any overdue
--          edge
-- params:  id bigint (of the edge), reason text
-- returns: id; no row if the edge is locked or gone
-- moves:
-- locks:   the edge, skipped if it is locked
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
