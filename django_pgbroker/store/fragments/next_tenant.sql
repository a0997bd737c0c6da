-- The first tenant with an ID above $1 that has a job this worker can take from a fair queue, or null.
(
    select fair_tenant_id
    from pgbroker.job
    where fair_tenant_id > $1 and {{ is_claimable({{ payload_version }}) }}
    order by fair_tenant_id, claim_order, id
    limit 1
)
