-- purpose: list the exception classes of the probes that failed since their breaker became half-open
-- params:  ids bigint[], since timestamptz
-- returns: id, the names of the classes
-- moves:
-- locks:   none
-- index:   execution_pkey
select probe.id, errors.classes
from unnest(%(ids)s::bigint[]) as probe (id)
cross join lateral (
    select array_agg(error_class) as classes
    from pgbroker.execution
    where job_id = probe.id
      and outcome in ({{ outcome.failed }}, {{ outcome.timed_out }}, {{ outcome.lost }})
      and finished_at >= %(since)s::timestamptz
      and leased_at >= %(since)s::timestamptz
) as errors
where errors.classes is not null
