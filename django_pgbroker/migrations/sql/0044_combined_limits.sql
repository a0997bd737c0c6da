-- Finds the tenants that wait for a key, and the first jobs of each. The jobs of queues that aren't fair are the tenant 0.
create index job_parked_fair on pgbroker.job (
    parked_on, (case when fair_tenant_id is null then 0 else fair_tenant_id end), claim_order, id
) where state = 4 and case when fair_tenant_id is null then 0 else fair_tenant_id end >= 0;

alter table pgbroker.limit_job_type
    -- Whether each job of a chunk adds its cost. Otherwise the chunk counts as one job.
    add column has_cost boolean not null default false,
    add column pauses_on_retry_after boolean not null default false;

alter table pgbroker.limit_key
    -- The mean cost of the jobs of the last admission. Unlike next_cost, it can exceed the burst.
    add column mean_cost float8,
    -- The end of a Retry-After.
    add column paused_until timestamptz,
    -- How much each tenant has used ahead of the others, and where the ring of equal tenants starts.
    add column turns jsonb,
    add column last_tenant_id bigint,
    -- On the key of a chunk, the job that waits for limits on its behalf.
    add column leader_id bigint;
