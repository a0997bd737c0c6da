-- The SQL for quarantine.py: quarantine job types and error groups.


-- name: lock_job_type
-- purpose: lock a job type for an operator's action
-- params:  name text
-- returns: id, whether it is quarantined, quarantine_reason
-- locks:   the type's row
-- index:   job_type_name_key
select id, quarantined_at is not null, quarantine_reason
from pgbroker.job_type
where name = %(name)s
for no key update;


-- name: set_type_quarantine
-- purpose: quarantine a job type, or release it and reset its crash count
-- params:  id bigint, is_quarantined boolean, actor text, reason text (or null)
-- returns: id
-- locks:   the type's row, which the caller has locked
-- index:   job_type_pkey
update pgbroker.job_type
set quarantined_at = case when %(is_quarantined)s::boolean then pgbroker.clock() end,
    quarantined_by = case when %(is_quarantined)s::boolean then %(actor)s::text end,
    quarantine_reason = case when %(is_quarantined)s::boolean then %(reason)s::text end,
    death_count = case when %(is_quarantined)s::boolean then death_count else 0 end,
    deaths_since = case when %(is_quarantined)s::boolean then deaths_since end
where id = %(id)s::bigint
returning id;


-- name: lock_error_group
-- purpose: lock an error group for an operator's action
-- params:  fingerprint bigint
-- returns: error_class, whether it is quarantined, quarantine_reason
-- locks:   the group's row
-- index:   error_group_pkey
select error_class, quarantined_at is not null, quarantine_reason
from pgbroker.error_group
where fingerprint = %(fingerprint)s::bigint
for no key update;


-- name: set_error_quarantine
-- purpose: quarantine the jobs of an error group, or release them
-- params:  fingerprint bigint, is_quarantined boolean, actor text, reason text (or null)
-- returns: fingerprint
-- locks:   the group's row, which the caller has locked
-- index:   error_group_pkey
update pgbroker.error_group
set quarantined_at = case when %(is_quarantined)s::boolean then pgbroker.clock() end,
    quarantined_by = case when %(is_quarantined)s::boolean then %(actor)s::text end,
    quarantine_reason = case when %(is_quarantined)s::boolean then %(reason)s::text end
where fingerprint = %(fingerprint)s::bigint
returning fingerprint;


-- name: find_quarantined_errors
-- purpose: find which of these errors are quarantined, before maintenance requeues the jobs that it reclaims
-- params:  fingerprints bigint[]
-- returns: fingerprint
-- index:   error_group_pkey
select fingerprint
from pgbroker.error_group
where fingerprint = any (%(fingerprints)s::bigint[]) and quarantined_at is not null;


-- name: find_type_names
-- purpose: list the names of all job types, to suggest one
-- returns: name
select name
from pgbroker.job_type
order by name;


-- name: count_crashes
-- purpose: count one worker crash for each job type, and quarantine the types that reach the limit
-- params:  job_types text[], most bigint (crashes within the window), window_seconds float8
-- returns: name and count of each type that was quarantined; name and null of each locked type, which isn't counted
-- locks:   the types' rows by id, skipping locked rows, so that an operator's open transaction blocks nothing
-- index:   job_type_name_key
with held as materialized (
    select
        id, name,
        case
            when deaths_since > pgbroker.clock() - %(window_seconds)s::float8 * interval '1 second' then death_count + 1
            else 1
        end as deaths,
        case
            when deaths_since > pgbroker.clock() - %(window_seconds)s::float8 * interval '1 second' then deaths_since
            else pgbroker.clock()
        end as since
    from pgbroker.job_type
    where name = any (%(job_types)s::text[]) and quarantined_at is null
    order by id
    for no key update skip locked
),
counted as (
    update pgbroker.job_type
    set death_count = held.deaths,
        deaths_since = held.since,
        quarantined_at = case when held.deaths >= %(most)s::bigint then pgbroker.clock() end,
        quarantined_by = case when held.deaths >= %(most)s::bigint then 'pgbroker' end,
        quarantine_reason = case when held.deaths >= %(most)s::bigint then
            concat('its handlers died with their process ', held.deaths, ' times within ', %(window_seconds)s::float8, ' s')
        end
    from held
    where job_type.id = held.id
    returning job_type.name, death_count, quarantine_reason, quarantined_at
),
audited as (
    {{ insert_audit_entry(
        null, 'pgbroker', 'duty', 'job_type.quarantine', jsonb_build_object('job_type', name), quarantine_reason,
        null, jsonb_build_object('quarantined_at', quarantined_at, 'death_count', death_count), 1
    ) }}
    from counted
    where quarantined_at is not null
)
select name, death_count
from counted
where quarantined_at is not null
union all
select name, null
from pgbroker.job_type
where name = any (%(job_types)s::text[]) and quarantined_at is null and id not in (select id from held);


-- name: share_quarantine
-- purpose: quarantine all names of a job type if one of them is quarantined
-- params:  names text[]
-- locks:   the types' rows by name, like an operator's action, and only if one is quarantined
-- index:   job_type_name_key
with locked as materialized (
    select id, quarantined_at, quarantined_by, quarantine_reason
    from pgbroker.job_type
    where name = any (%(names)s::text[])
      and exists (select from pgbroker.job_type where name = any (%(names)s::text[]) and quarantined_at is not null)
    order by name collate "C"
    for no key update
)
update pgbroker.job_type
set (quarantined_at, quarantined_by, quarantine_reason) = (
    select quarantined_at, quarantined_by, quarantine_reason from locked order by quarantined_at limit 1
)
where id in (select id from locked where quarantined_at is null);
