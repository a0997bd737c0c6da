-- purpose: read the signals that a job waited for and that were sent
-- params:  id bigint
-- returns: name, payload as text, sent_at
-- moves:
-- locks:
-- index:   job_dependency_child, signal_name_key
with edge as materialized (
    select id, tenant_id, signal
    from pgbroker.job_dependency
    where job_id = %(id)s::bigint and signal is not null
)
select edge.signal, sent.payload::text, sent.sent_at
from edge
cross join lateral (
    select payload, sent_at
    from pgbroker.signal
    where signal.tenant_id = edge.tenant_id and signal.name = edge.signal
    offset 0
) as sent
order by edge.id
