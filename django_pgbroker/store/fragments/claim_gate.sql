-- The CTE "gate": the job types that a claim may take, and the probes of tripped circuit breakers.
-- Quarantines and breakers are checked here because workers are notified of them with a delay. Each is read once per
-- statement, from an index that is usually empty.
gate as materialized (
    select
        array(
            select id
            from unnest(known) as id
            where id not in (select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }})
              and not exists (select from pgbroker.breaker where state > {{ breaker.closed }} and queue_id = %(queue_id)s::bigint)
        ) as open_types,
        case when exists (select from pgbroker.breaker where state > {{ breaker.closed }}) then known end as probed_types,
        array(select unnest(probe_ids) from pgbroker.breaker where state > {{ breaker.closed }}) as probes
    from (
        select array(
            select id
            from unnest(%(job_type_ids)s::bigint[]) as id
            where id not in (select job_type.id from pgbroker.job_type where quarantined_at is not null)
              and {{ is_registered }}
        ) as known
    ) as unquarantined
)
