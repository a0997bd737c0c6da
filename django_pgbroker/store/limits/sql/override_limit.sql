-- purpose: put an operator's values into effect, and create the limit if it does not exist
-- params:  limits jsonb (one, with a row for each alias), actor text
-- returns: id, and whether the limit is new
-- moves:
-- locks:   the limit's row
-- index:   job_limit_name_key
insert into pgbroker.job_limit (name, kind, scope, target_id, maximum, per_seconds, burst, overridden_at, overridden_by)
select distinct
    name, kind, scope, case when scope <> {{ scope.job_types }} then target_id end, maximum, per_seconds, burst,
    pgbroker.clock(), %(actor)s::text
from (
    {{ given_limits }}
) as given
on conflict (name, kind) do update
set (maximum, per_seconds, burst, overridden_at, overridden_by) = (
    excluded.maximum, excluded.per_seconds, excluded.burst, excluded.overridden_at, excluded.overridden_by
)
returning id, xmax = 0
