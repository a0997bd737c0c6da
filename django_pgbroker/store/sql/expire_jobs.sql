-- purpose: archive the jobs that expired before a worker claimed them
-- params:  batch bigint
-- returns: id
-- moves:   pending | scheduled | blocked | parked -> expired
-- locks:   job rows, oldest expiry first, skipping rows locked by a claim, a promotion or a new dependency
-- index:   job_expiring
with target as materialized (
    select
        {{ kept_job_columns }}, attempt, deaths, interruptions, is_tracked, null::bigint as culprit_id,
        case when attempt = 0 then 'not started before it expired' else 'not retried before it expired' end as reason
    from pgbroker.job
    where state <> {{ job.running }} and expires_at < 'infinity' and expires_at <= (select pgbroker.clock())
    order by expires_at, id
    limit %(batch)s::bigint
    for update skip locked
),
{{ archive_jobs({{ job.expired }}) }},
told as (
    insert into pgbroker.parent_ending (job_id)
    select id from target
)
select id from target
