-- purpose: archive blocked jobs as cancelled because a dependency failed, and add dependency updates for their own
--          dependents
-- params:  ids bigint[] (sorted, unique), and by the same position: culprits bigint[], reasons text[]
-- returns: id, run_group_id
-- moves:   blocked -> cancelled
-- locks:   job rows, which the caller has locked
-- index:   job_pkey
with target as materialized (
    select
        {{ kept_job_columns }}, attempt, deaths, interruptions, is_tracked,
        (%(culprits)s::bigint[])[width_bucket(id, %(ids)s::bigint[])] as culprit_id,
        (%(reasons)s::text[])[width_bucket(id, %(ids)s::bigint[])] as reason
    from pgbroker.job
    where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
),
{{ archive_jobs({{ job.cancelled }}) }},
-- The jobs were locked before this statement began, so its snapshot has all their edges and can skip jobs with none.
told as (
    insert into pgbroker.parent_ending (job_id)
    select id
    from target
    where exists (
        select from pgbroker.job_dependency where depends_on_job_id = target.id and depends_on_job_id is not null
        offset 0
    )
)
select id, run_group_id from target
