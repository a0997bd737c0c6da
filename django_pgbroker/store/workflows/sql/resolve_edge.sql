-- purpose: point a deferred edge at its job or run group, which now exists
-- params:  id bigint (of the edge); job_id, run_group_id bigint (one of them); has_ended boolean (add a dependency
--          update)
-- returns: whether the job already has another edge to that target; no row if the edge is locked or gone
-- moves:
-- locks:   the edge, skipped if it is locked
-- index:   job_dependency_parent, job_dependency_group
with edge as materialized (
    select id, job_id
    from pgbroker.job_dependency
    where id = %(id)s::bigint and wanted is not null and not satisfied and failed_at is null
    for no key update skip locked
),
other as materialized (
    select edge.id
    from edge
    where exists (
        select
        from pgbroker.job_dependency as known
        where known.depends_on_job_id = %(job_id)s::bigint
          and known.depends_on_job_id is not null
          and known.job_id = edge.job_id
    )
    or exists (
        select
        from pgbroker.job_dependency as known
        where known.depends_on_group_id = %(run_group_id)s::bigint
          and known.depends_on_group_id is not null
          and known.job_id = edge.job_id
    )
),
tied as (
    update pgbroker.job_dependency
    set depends_on_job_id = %(job_id)s::bigint,
        depends_on_group_id = %(run_group_id)s::bigint,
        wanted = null,
        is_deferred = true
    where id = any (array(select id from edge)) and not exists (select from other)
    returning id
),
told as (
    insert into pgbroker.parent_ending (job_id, run_group_id)
    select %(job_id)s::bigint, %(run_group_id)s::bigint
    from tied
    where %(has_ended)s::boolean
)
select exists (select from other)
from edge
