-- purpose: return a limit to its declared values, or remove it if only an operator has set it
-- params:  id bigint
-- returns: nothing
-- moves:
-- locks:   the limit's row
-- index:   job_limit_pkey
with removed as (
    delete from pgbroker.job_limit where id = %(id)s::bigint and declared_by is null returning id
),
removed_links as (
    delete from pgbroker.limit_job_type where limit_id in (select id from removed)
)
update pgbroker.job_limit
set maximum = declared_maximum, per_seconds = declared_per_seconds, burst = declared_burst, overridden_at = null,
    overridden_by = null
where id = %(id)s::bigint and declared_by is not null
