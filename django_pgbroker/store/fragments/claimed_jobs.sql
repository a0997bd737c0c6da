-- Return a ClaimedJob for each row of the CTE "claimed", which includes lease_jobs. $1: left_behind, $2: key_ids
select {{ claimed_columns($1, $2) }}
from claimed
left join lateral (
    select version, arguments::text, headers::text, correlation_id
    from pgbroker.job_payload
    where job_id = claimed.id
    offset 0
) as payload on true
