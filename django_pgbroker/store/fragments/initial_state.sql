-- The columns of a new or redriven job that follow from its other values.
case
    when unmet > 0 then {{ job.blocked }}
    when available_at > pgbroker.clock() then {{ job.scheduled }}
    else {{ job.pending }}
end as state,
{{ claim_order(available_at, priority, ageing_seconds) }} as claim_order,
coalesce(least(latest_start, deadline_at), 'infinity') as expires_at
