-- purpose: count one worker crash for each job type, and quarantine the types that reach the limit
-- params:  job_types text[], most bigint (crashes within the window), window_seconds float8
-- returns: name and count of each type that was quarantined; name and null of each locked type, which isn't counted
-- moves:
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
where name = any (%(job_types)s::text[]) and quarantined_at is null and id not in (select id from held)
