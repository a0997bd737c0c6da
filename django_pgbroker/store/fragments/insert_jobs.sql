-- Insert jobs. Follow it with a FROM clause that supplies these columns by name, and use insert_payloads too.
-- $1: "user" to generate the IDs, "system" to keep the given ones. Unlike nextval(), this needs no right on the sequence.
insert into pgbroker.job (
    {{ kept_job_columns }},
    state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked, fair_tenant_id, sequence_id
)
overriding $1 value
select
    {{ kept_job_columns }},
    state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked,
    case when is_fair then tenant_id end,
    {{ key_id(0, tenant_id, headers ->> 'pgbroker.sequence') }}
