-- purpose: archive waiting jobs as cancelled
-- params:  ids bigint[], actor text, reason text (or null)
-- returns: id; no row for a job that runs, has finished or does not exist
-- moves:   pending | scheduled | blocked | parked -> cancelled
-- locks:   the jobs' rows by id
-- index:   job_pkey
with target as materialized (
    select
        {{ kept_job_columns }}, attempt, deaths, interruptions, is_tracked, null::bigint as culprit_id,
        concat_ws(': ', concat('cancelled by ', %(actor)s::text), %(reason)s::text) as reason
    from pgbroker.job
    where id = any (%(ids)s::bigint[]) and state <> {{ job.running }}
    order by id
    for update
),
{{ archive_jobs({{ job.cancelled }}) }},
told as (
    insert into pgbroker.parent_ending (job_id)
    select id from target
)
select id from target
