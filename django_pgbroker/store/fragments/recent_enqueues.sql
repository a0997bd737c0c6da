-- Up to "most" rows that count towards the enqueue rate of the tenant "name", oldest first.
select expires_at, jobs
from pgbroker.enqueue_count
where tenant_id = (select id from pgbroker.tenant where name = %(name)s::text) and expires_at > pgbroker.clock()
order by expires_at
limit %(most)s::bigint
