-- purpose: store the declared values of limits; an operator's values stay in effect
-- params:  limits jsonb, owner text
-- returns: nothing
-- moves:
-- locks:   the rows of job_limit that change
-- index:   job_limit_name_key
insert into pgbroker.job_limit as stored (
    name, kind, scope, target_id, maximum, per_seconds, burst, declared_by, declared_maximum, declared_per_seconds,
    declared_burst
)
select distinct on (name, kind)
    name, kind, scope, case when scope <> {{ scope.job_types }} then target_id end, maximum, per_seconds, burst,
    %(owner)s::text, maximum, per_seconds, burst
from (
    {{ given_limits }}
) as given
on conflict (name, kind) do update
set declared_by = excluded.declared_by,
    declared_maximum = excluded.maximum,
    declared_per_seconds = excluded.per_seconds,
    declared_burst = excluded.burst,
    maximum = case when stored.overridden_at is null then excluded.maximum else stored.maximum end,
    per_seconds = case when stored.overridden_at is null then excluded.per_seconds else stored.per_seconds end,
    burst = case when stored.overridden_at is null then excluded.burst else stored.burst end
where (stored.declared_by, stored.declared_maximum, stored.declared_per_seconds, stored.declared_burst)
    is distinct from (excluded.declared_by, excluded.maximum, excluded.per_seconds, excluded.burst)
