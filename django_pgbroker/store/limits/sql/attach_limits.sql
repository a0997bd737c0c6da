-- purpose: apply stored limits to their job types
-- params:  limits jsonb
-- returns: nothing
-- moves:
-- locks:   the rows of limit_job_type that exist already
-- index:   job_limit_name_key, limit_job_type_key
insert into pgbroker.limit_job_type (
    limit_id, job_type_id, key_pattern, key_arguments, defaults, cost, cost_argument, is_per_tenant
)
select
    (select id from pgbroker.job_limit where job_limit.name = given.name and job_limit.kind = given.kind), target_id,
    key_pattern, key_arguments, coalesce(defaults, '{}'), cost, cost_argument, is_per_tenant
from (
    {{ given_limits }}
) as given
where scope = {{ scope.job_types }} and target_id is not null
on conflict (job_type_id, limit_id) do update
set (key_pattern, key_arguments, defaults, cost, cost_argument, is_per_tenant) = (
    excluded.key_pattern, excluded.key_arguments, excluded.defaults, excluded.cost, excluded.cost_argument,
    excluded.is_per_tenant
)
