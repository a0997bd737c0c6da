-- purpose: remove the limits that the code no longer declares
-- params:  limits jsonb (all that it declares), owner text, job_types text[] (all that it knows)
-- returns: nothing
-- moves:   parked -> pending
-- locks:   the rows that change, skipping locked jobs
-- index:
-- A process only changes the job types that it knows. An operator's limit on a whole job type, queue or tenant stays.
with given as materialized (
    {{ given_limits }}
),
detached as (
    select link.id, link.limit_id, link.job_type_id,
        job_limit.overridden_at is not null and job_limit.name = any (%(job_types)s::text[]) as is_kept
    from pgbroker.limit_job_type as link
    join pgbroker.job_limit on job_limit.id = link.limit_id
    join pgbroker.job_type on job_type.id = link.job_type_id
    where job_type.name = any (%(job_types)s::text[])
      and (job_limit.name, job_limit.kind, job_type.name) not in (select name, kind, target from given)
),
undeclared as (
    select
        id,
        case when scope = {{ scope.job_types }} then id in (select limit_id from detached where is_kept)
            else overridden_at is not null
        end as is_kept
    from pgbroker.job_limit
    where declared_by is not null
      and (name, kind) not in (select name, kind from given)
      and case when scope = {{ scope.job_types }}
          then id not in (select limit_id from pgbroker.limit_job_type where id not in (select id from detached))
          else declared_by = %(owner)s::text
      end
),
removed_links as (
    delete from pgbroker.limit_job_type where id in (select id from detached where not is_kept)
),
-- Their keys may stay full for other job types.
woken as (
    update pgbroker.job
    set {{ unpark }}
    where id = any (
        array(
            select id
            from pgbroker.job
            where state = {{ job.parked }} and parked_on > 0
              and job_type_id in (select job_type_id from detached where not is_kept)
              and exists (select from detached where not is_kept)
            for no key update skip locked
        )
    )
),
kept as (
    update pgbroker.job_limit
    set declared_by = null, declared_maximum = null, declared_per_seconds = null, declared_burst = null
    where id in (select id from undeclared where is_kept)
)
delete from pgbroker.job_limit where id in (select id from undeclared where not is_kept)
