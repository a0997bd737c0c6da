-- purpose: replace a dead letter's arguments before a redrive
-- params:  id bigint, arguments jsonb, version int
-- returns: the old arguments as JSON text; no row if the job is no longer a dead letter
-- moves:
-- locks:   the archived row, which the caller has locked
-- index:   archived_job_pkey
with before as materialized (
    select id, arguments::text as arguments
    from pgbroker.archived_job
    where id = %(id)s::bigint and state = {{ job.dead }}
),
edited as (
    update pgbroker.archived_job
    set arguments = %(arguments)s::jsonb, version = %(version)s::int
    where id = %(id)s::bigint and state = {{ job.dead }}
)
select arguments from before
