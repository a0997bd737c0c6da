-- Finds the tenants of fair queues that wait for a key, and the first jobs of each.
create index job_parked_fair on pgbroker.job (parked_on, fair_tenant_id, claim_order, id)
    where state = 4 and fair_tenant_id is not null;

alter table pgbroker.limit_job_type
    -- Whether each job of a chunk adds its cost. Otherwise the chunk counts as one job.
    add column has_cost boolean not null default false,
    add column pauses_on_retry_after boolean not null default false;

alter table pgbroker.limit_key
    -- The mean cost of the jobs of the last admission. Unlike next_cost, it can exceed the burst.
    add column mean_cost float8,
    -- The end of a Retry-After.
    add column paused_until timestamptz,
    -- How much each tenant has used ahead of the others, and which was served last.
    add column turns jsonb,
    add column last_tenant_id bigint,
    -- On the key of a chunk, the job that waits for limits on its behalf.
    add column leader_id bigint;
