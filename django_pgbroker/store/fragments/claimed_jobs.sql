-- Return a ClaimedJob for each row of the CTE "claimed", which includes lease_jobs. $1: the value of left_behind
select
    claimed.*,
    payload.version,
    payload.arguments,
    payload.headers,
    payload.correlation_id,
    extract(epoch from clock_timestamp() - pgbroker.clock())::float8 as claim_seconds,
    $1 as left_behind
from claimed
left join lateral (
    select version, arguments::text, headers::text, correlation_id
    from pgbroker.job_payload
    where job_id = claimed.id
    offset 0
) as payload on true
