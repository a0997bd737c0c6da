-- The rows of the parameter limits, a JSON array that store/limits/definitions.py writes, with the ID of each target.
select
    given.*,
    case
        when scope = {{ scope.job_types }} then (select id from pgbroker.job_type where job_type.name = target)
        when scope = {{ scope.queue }} then (select id from pgbroker.queue where queue.name = target)
        when target = '*' then 0
        else (select id from pgbroker.tenant where tenant.name = target)
    end as target_id
from jsonb_to_recordset(%(limits)s::jsonb) as given (
    name text, kind smallint, maximum int, per_seconds float8, burst int, scope smallint, target text, key_pattern text,
    key_arguments jsonb, defaults jsonb, cost int, cost_argument text, is_per_tenant boolean
)
