-- The SQL for definitions.py: store limits, and the quotas and the rules of job types for the function pgbroker.enqueue.


-- fragment: given_limits
-- The rows of the parameter limits, a JSON array that store/limits/definitions.py writes, with the ID of each target.
select
    given.*,
    case
        when scope = {{ scope.job_types }} then (select id from pgbroker.job_type where job_type.name = target)
        when scope = {{ scope.queue }} then (select id from pgbroker.queue where queue.name = target)
        when target = '*' then 0
        else (select id from pgbroker.tenant where tenant.name = target)
    end as target_id
from jsonb_to_recordset(%(limits)s::jsonb) as given (
    name text, kind smallint, maximum int, per_seconds float8, burst int, scope smallint, target text, key_pattern text,
    key_arguments jsonb, defaults jsonb, cost int, cost_argument text, is_per_tenant boolean, has_cost boolean,
    pauses_on_retry_after boolean
)


-- name: has_limits
-- purpose: find out whether a project that declares no limits has anything to remove or rename
-- returns: whether any limit, wait for chunks or fair queue is stored
select exists (select from pgbroker.job_limit) or exists (select from pgbroker.limit_job_type)
    or exists (select from pgbroker.queue where is_fair);


-- name: lock_limits
-- purpose: let one transaction at a time change the definitions of limits
-- locks:   one advisory lock, until the end of the transaction; claims never take it
select pg_advisory_xact_lock(hashtextextended('pgbroker.limits', 0));


-- name: attach_limits
-- purpose: apply stored limits to their job types
-- params:  limits jsonb
-- locks:   the rows of limit_job_type that exist already
-- index:   job_limit_name_key, limit_job_type_key
insert into pgbroker.limit_job_type (
    limit_id, job_type_id, key_pattern, key_arguments, defaults, cost, cost_argument, is_per_tenant, has_cost,
    pauses_on_retry_after
)
select
    (select id from pgbroker.job_limit where job_limit.name = given.name and job_limit.kind = given.kind), target_id,
    key_pattern, key_arguments, coalesce(defaults, '{}'), cost, cost_argument, is_per_tenant, has_cost, pauses_on_retry_after
from (
    {{ given_limits }}
) as given
where scope = {{ scope.job_types }} and target_id is not null
on conflict (job_type_id, limit_id) do update
set (key_pattern, key_arguments, defaults, cost, cost_argument, is_per_tenant, has_cost, pauses_on_retry_after) = (
    excluded.key_pattern, excluded.key_arguments, excluded.defaults, excluded.cost, excluded.cost_argument,
    excluded.is_per_tenant, excluded.has_cost, excluded.pauses_on_retry_after
);


-- name: count_running_jobs
-- purpose: count the jobs that started before a concurrency limit applied to them against that limit
-- locks:   the rows of limit_key that lack a job, by id
-- index:   job_running
-- A gathered chunk counts as one job, but its jobs don't record which belong together, so they are left out.
insert into pgbroker.limit_key (id, limit_id, tenant_id, key, job_ids)
select key_id, limit_id, tenant_id, left(key, 200), array_agg(job_id)
from (
    {{ job_keys(array(select id from pgbroker.job where state = {{ job.running }})) }}
    offset 0
) as needed
where (select kind from pgbroker.job_limit where id = limit_id) = {{ limit.concurrency }}
  and (select job_type_id from pgbroker.job where id = job_id) not in (select job_type_id from pgbroker.limit_job_type where limit_id < 0)
  and job_id <> all (coalesce((select job_ids from pgbroker.limit_key where id = key_id), '{}'))
group by 1, 2, 3, 4
order by key_id
on conflict (id) do update
set job_ids = array(select distinct unnest(limit_key.job_ids || excluded.job_ids)), used_at = pgbroker.clock();


-- name: declare_limits
-- purpose: store the declared values of limits; an operator's values stay in effect
-- params:  limits jsonb, owner text
-- locks:   the rows of job_limit that change
-- index:   job_limit_name_key
insert into pgbroker.job_limit as stored (
    name, kind, scope, target_id, maximum, per_seconds, burst, declared_by, declared_maximum, declared_per_seconds,
    declared_burst
)
select distinct on (name, kind)
    name, kind, scope, case when scope <> {{ scope.job_types }} then target_id end, maximum, per_seconds, burst,
    %(owner)s::text, maximum, per_seconds, burst
from (
    {{ given_limits }}
) as given
on conflict (name, kind) do update
set declared_by = excluded.declared_by,
    declared_maximum = excluded.maximum,
    declared_per_seconds = excluded.per_seconds,
    declared_burst = excluded.burst,
    maximum = case when stored.overridden_at is null then excluded.maximum else stored.maximum end,
    per_seconds = case when stored.overridden_at is null then excluded.per_seconds else stored.per_seconds end,
    burst = case when stored.overridden_at is null then excluded.burst else stored.burst end
where (stored.declared_by, stored.declared_maximum, stored.declared_per_seconds, stored.declared_burst)
    is distinct from (excluded.declared_by, excluded.maximum, excluded.per_seconds, excluded.burst);


-- name: undeclare_limits
-- purpose: remove the limits that the code no longer declares
-- params:  limits jsonb (all that it declares), owner text, job_types text[] (all that it knows)
-- moves:   parked -> pending
-- locks:   the rows that change, skipping locked jobs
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
-- Wake the jobs that a limit no longer applies to, because its keys may stay full for other job types.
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
delete from pgbroker.job_limit where id in (select id from undeclared where not is_kept);


-- name: rename_limit
-- purpose: rename a limit, which keeps its override and the usage of its keys
-- params:  id bigint, name text, replaced bigint[] (limits to delete; one of them may have that name)
-- locks:   the rows that change
-- index:   job_limit_pkey
-- The update reads "removed", so that the name is free before it is taken.
with removed as (
    delete from pgbroker.job_limit where id = any (%(replaced)s::bigint[]) returning id
),
removed_links as (
    delete from pgbroker.limit_job_type where limit_id in (select id from removed)
)
update pgbroker.job_limit
set name = %(name)s::text
where id = %(id)s::bigint and (select count(*) from removed) >= 0;


-- name: find_job_type_limits
-- purpose: read the limits on job types
-- returns: id, name, kind, overridden_at, the names of its job types
select job_limit.id, job_limit.name, kind, overridden_at, array_agg(job_type.name)
from pgbroker.job_limit
join pgbroker.limit_job_type on limit_id = job_limit.id
join pgbroker.job_type on job_type.id = job_type_id
group by job_limit.id;


-- name: override_limit
-- purpose: put an operator's values into effect, and create the limit if it does not exist
-- params:  limits jsonb (one, with a row for each alias), actor text
-- returns: id, and whether the limit is new
-- locks:   the limit's row
-- index:   job_limit_name_key
insert into pgbroker.job_limit (name, kind, scope, target_id, maximum, per_seconds, burst, overridden_at, overridden_by)
select distinct
    name, kind, scope, case when scope <> {{ scope.job_types }} then target_id end, maximum, per_seconds, burst,
    pgbroker.clock(), %(actor)s::text
from (
    {{ given_limits }}
) as given
on conflict (name, kind) do update
set (maximum, per_seconds, burst, overridden_at, overridden_by) = (
    excluded.maximum, excluded.per_seconds, excluded.burst, excluded.overridden_at, excluded.overridden_by
)
returning id, xmax = 0;


-- name: reset_limit
-- purpose: return a limit to its declared values, or remove it if only an operator has set it
-- params:  id bigint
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
where id = %(id)s::bigint and declared_by is not null;


-- fragment: declared_quotas
-- The rows of pgbroker.enqueue_quota that the project "owner" should have.
select %(owner)s::text as owner, kind, name, maximum, per_seconds, is_large
from jsonb_populate_recordset(null::pgbroker.enqueue_quota, %(quotas)s::jsonb)


-- fragment: job_types_with_changed_rules
-- The IDs of the job types whose stored values differ from "rules" or "defaults". Both are objects by name.
select id
from pgbroker.job_type
where %(rules)s::jsonb -> name <> coalesce(enqueue_rules, 'null')
   or %(defaults)s::jsonb -> name <> coalesce(enqueue_defaults, 'null')


-- name: has_changed_enqueue_rules
-- purpose: check whether the stored quotas, rules or defaults differ from the declared ones
-- params:  owner text, quotas jsonb, rules jsonb, defaults jsonb
-- returns: one boolean
-- index:   enqueue_quota_pkey
with stored as (
    select owner, kind, name, maximum, per_seconds, is_large from pgbroker.enqueue_quota where owner = %(owner)s::text
),
declared as (
    {{ declared_quotas }}
)
select exists (table stored except table declared) or exists (table declared except table stored) or exists (
    {{ job_types_with_changed_rules }}
);


-- name: delete_enqueue_quotas
-- purpose: delete the quotas of a project
-- params:  owner text
-- locks:   the deleted rows, which producers only read
-- index:   enqueue_quota_pkey
delete from pgbroker.enqueue_quota where owner = %(owner)s::text;


-- name: insert_enqueue_quotas
-- purpose: store the quotas of a project
-- params:  owner text, quotas jsonb
-- locks:   only the new rows
insert into pgbroker.enqueue_quota (owner, kind, name, maximum, per_seconds, is_large)
{{ declared_quotas }};


-- name: set_enqueue_rules
-- purpose: store the rules and defaults of job types
-- params:  rules jsonb, defaults jsonb
-- locks:   the changed rows of job_type, in ID order
-- index:   job_type_pkey
update pgbroker.job_type
set enqueue_rules = nullif(%(rules)s::jsonb -> name, 'null'), enqueue_defaults = %(defaults)s::jsonb -> name
where id = any (array(
    {{ job_types_with_changed_rules }}
    order by id
    for no key update
));
