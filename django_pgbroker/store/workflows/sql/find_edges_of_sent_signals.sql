-- purpose: find edges that still wait for one of these signals although it was sent
-- params:  tenant text; names text[]; batch int
-- returns: id
-- moves:
-- locks:
-- index:   tenant_name_key, signal_name_key, job_dependency_signal
select edge.id
from unnest(%(names)s::text[]) as given (name)
cross join lateral (
    select tenant_id, name
    from pgbroker.signal
    where signal.tenant_id = (select id from pgbroker.tenant where name = %(tenant)s::text) and signal.name = given.name
    offset 0
) as sent
cross join lateral (
    select id
    from pgbroker.job_dependency
    where tenant_id = sent.tenant_id and signal = sent.name and not satisfied and failed_at is null
    limit %(batch)s::int
) as edge
limit %(batch)s::int
