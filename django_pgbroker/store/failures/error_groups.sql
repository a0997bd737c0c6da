-- The SQL for error_groups.py: aggregate, mute, annotate and delete error groups. A group is all the errors with one
-- fingerprint.


-- name: aggregate_error_deltas
-- purpose: add error deltas to their groups, and keep a sample of the latest error
-- params:  ids bigint[] (deltas that the caller has locked), sample_seconds float8 (the age at which a traceback is
--          replaced)
-- returns: the number of deltas processed
-- locks:   the deltas and the existing groups, which the caller has locked; then the groups' members
-- index:   error_delta_pkey, error_group_pkey, error_group_member_key, execution_pkey
-- Run this after taking the locks, so that its snapshot includes the work of any concurrent aggregation.
-- A delta is dropped if its fingerprint isn't positive, or if it only subtracts from a group that doesn't exist.
-- Sums are capped instead of overflowing, so that no delta can make the maintenance task fail.
-- Each row is found by its key and no list is joined to another, so the work is linear in the number of deltas.
-- A negative count is only proposed for an existing row, where the subtractions can exceed the additions.
-- The check for a member's group is wrapped in an expression, so that it is a hash lookup whatever the estimates.
with taken as materialized (
    delete from pgbroker.error_delta
    where id = any (%(ids)s::bigint[])
    returning id, fingerprint, tenant_id, queue_id, job_type_id, greatest(seen, 0) as seen, died, occurred_at, job_id,
              lease_token
),
share as materialized (
    select
        fingerprint, tenant_id, queue_id, job_type_id,
        least(sum(seen), 9223372036854775807) as seen,
        greatest(least(sum(died), 9223372036854775807), -9223372036854775807) as died,
        max(occurred_at) as last_at,
        (
            select true
            from pgbroker.error_group_member as held
            where held.fingerprint = taken.fingerprint
              and held.tenant_id = taken.tenant_id
              and held.queue_id = taken.queue_id
              and held.job_type_id = taken.job_type_id
        ) as is_known
    from taken
    where fingerprint > 0
    group by fingerprint, tenant_id, queue_id, job_type_id
),
whole as materialized (
    select
        fingerprint,
        least(sum(seen), 9223372036854775807) as seen,
        greatest(least(sum(died), 9223372036854775807), -9223372036854775807) as died,
        coalesce(min(occurred_at) filter (where seen > 0), max(occurred_at)) as first_at,
        coalesce(max(occurred_at) filter (where seen > 0), max(occurred_at)) as last_at,
        (array_agg(job_id order by seen = 0, occurred_at desc, id desc))[1] as job_id,
        (array_agg(lease_token order by seen = 0, occurred_at desc, id desc))[1] as lease_token,
        (select true from pgbroker.error_group as held where held.fingerprint = taken.fingerprint) as is_known
    from taken
    where fingerprint > 0
    group by fingerprint
),
counted as (
    insert into pgbroker.error_group as held (
        fingerprint, error_class, message, traceback, sampled_at, first_seen_at, last_seen_at, last_job_id, seen_count,
        dead_count
    )
    select
        whole.fingerprint, coalesce(sample.error_class, ''), sample.error_message, sample.traceback,
        case when sample.traceback is not null then whole.last_at end, whole.first_at, whole.last_at, whole.job_id,
        whole.seen, case when whole.is_known then whole.died else greatest(whole.died, 0) end
    from whole
    left join lateral (
        select error_class, error_message, traceback
        from pgbroker.execution
        where whole.seen > 0
          and execution.job_id = whole.job_id
          and execution.lease_token = whole.lease_token
          and execution.finished_at = whole.last_at
        offset 0
    ) as sample on true
    where whole.seen > 0 or whole.is_known
    order by whole.fingerprint
    on conflict (fingerprint) do update
    set error_class = coalesce(nullif(excluded.error_class, ''), held.error_class),
        message = coalesce(excluded.message, held.message),
        traceback = case
            when excluded.sampled_at < held.sampled_at + %(sample_seconds)s::float8 * interval '1 second'
                then held.traceback
            else coalesce(excluded.traceback, held.traceback)
        end,
        sampled_at = case
            when excluded.sampled_at < held.sampled_at + %(sample_seconds)s::float8 * interval '1 second'
                then held.sampled_at
            else coalesce(excluded.sampled_at, held.sampled_at)
        end,
        first_seen_at = case
            when excluded.seen_count > 0 then least(held.first_seen_at, excluded.first_seen_at)
            else held.first_seen_at
        end,
        last_seen_at = case
            when excluded.seen_count > 0 then greatest(held.last_seen_at, excluded.last_seen_at)
            else held.last_seen_at
        end,
        last_job_id = case
            when excluded.seen_count > 0 and excluded.last_seen_at >= held.last_seen_at then excluded.last_job_id
            else held.last_job_id
        end,
        seen_count = least(held.seen_count + excluded.seen_count::numeric, 9223372036854775807),
        dead_count = least(greatest(held.dead_count + excluded.dead_count::numeric, 0), 9223372036854775807)
    returning fingerprint
),
members as (
    insert into pgbroker.error_group_member as held (
        fingerprint, tenant_id, queue_id, job_type_id, last_seen_at, seen_count, dead_count
    )
    select
        fingerprint, tenant_id, queue_id, job_type_id, last_at, seen,
        case when is_known then died else greatest(died, 0) end
    from share
    where (seen > 0 or is_known) and (fingerprint in (select fingerprint from counted)) is true
    order by 1, 2, 3, 4
    on conflict (fingerprint, tenant_id, queue_id, job_type_id) do update
    set last_seen_at = case
            when excluded.seen_count > 0 then greatest(held.last_seen_at, excluded.last_seen_at)
            else held.last_seen_at
        end,
        seen_count = least(held.seen_count + excluded.seen_count::numeric, 9223372036854775807),
        dead_count = least(greatest(held.dead_count + excluded.dead_count::numeric, 0), 9223372036854775807)
)
select count(*) from taken;


-- name: lock_error_deltas
-- purpose: lock the oldest error deltas
-- params:  batch bigint, held bigint[] (fingerprints of locked groups, whose deltas are skipped)
-- returns: id, fingerprint
-- locks:   the deltas by id, waiting for a concurrent aggregation, so that an error is added before it is subtracted
-- index:   error_delta_pkey
select id, fingerprint
from pgbroker.error_delta
where fingerprint <> all (%(held)s::bigint[])
order by id
limit %(batch)s::bigint
for update;


-- name: lock_error_groups
-- purpose: lock the groups that deltas are about to be added to
-- params:  fingerprints bigint[]
-- returns: the fingerprints of the groups that another transaction has locked; a group that doesn't exist yet is free
-- locks:   groups by fingerprint, skipping locked rows, so that an operator's open transaction only delays one group
-- index:   error_group_pkey
with free as materialized (
    select fingerprint
    from pgbroker.error_group
    where fingerprint = any (%(fingerprints)s::bigint[])
    order by fingerprint
    for no key update skip locked
)
select fingerprint
from pgbroker.error_group
where fingerprint = any (%(fingerprints)s::bigint[]) and fingerprint not in (select fingerprint from free);


-- name: prune_error_groups
-- purpose: delete old error groups that have no dead letters, mute, quarantine, note or tenant under a legal hold
-- params:  days int, batch bigint
-- returns: the number of groups deleted
-- locks:   groups, least recently seen first, skipping locked rows; then their members
-- index:   error_group_seen, job_parked, error_group_member_key
-- The conditions are checked again under the lock, so a group that was just seen is kept. So is a group that jobs are
-- parked on, because they are released through it.
with pruned as (
    delete from pgbroker.error_group
    where fingerprint = any (array(
        select fingerprint
        from pgbroker.error_group
        where last_seen_at < (select pgbroker.clock() - %(days)s::int * interval '1 day')
          and dead_count = 0
          and muted_at is null
          and quarantined_at is null
          and note is null
          and not ({{ has_legal_holds }} and exists (
              select
              from pgbroker.error_group_member as member
              where member.fingerprint = error_group.fingerprint and {{ is_held(member.tenant_id) }}
              offset 0
          ))
          and (
              select parked_on
              from pgbroker.job
              where state = {{ job.parked }} and parked_on = (select -fingerprint)
              order by parked_on, claim_order, id
              limit 1
          ) is null
        order by last_seen_at, fingerprint
        limit %(batch)s::bigint
        for update skip locked
    ))
    returning fingerprint
),
members as (
    delete from pgbroker.error_group_member
    where fingerprint = any (array(select fingerprint from pruned))
)
select count(*) from pruned;


-- name: count_error_members
-- purpose: count the tenants and job types that error groups affect, for a list page
-- params:  fingerprints bigint[], most bigint (members scanned per group)
-- returns: fingerprint, tenants, job types; these are lower bounds if a group has more members
-- index:   error_group_member_key
select wanted.fingerprint, counted.tenants, counted.job_types
from unnest(%(fingerprints)s::bigint[]) as wanted (fingerprint)
cross join lateral (
    select count(distinct tenant_id) as tenants, count(distinct job_type_id) as job_types
    from (
        select tenant_id, job_type_id
        from pgbroker.error_group_member
        where error_group_member.fingerprint = wanted.fingerprint
        order by tenant_id, queue_id, job_type_id
        limit %(most)s::bigint
    ) as member
) as counted;


-- name: count_failing_jobs
-- purpose: count the unfinished jobs by the error of their latest failed attempt
-- params:  fingerprint bigint (null: every error, but only jobs that are being retried), newest bigint (jobs scanned by
--          ID), inspected bigint (jobs whose executions are read)
-- returns: fingerprint, tenant (its name), queue_id, job_type_id, jobs, whether all jobs were checked; without such jobs,
--          one row that has only the last value
-- index:   job_pkey, job_claim, job_due, error_group_pkey, error_group_seen, error_group_member_key, execution_pkey
-- No index finds jobs by error. If there are too many to check, this also looks where retries gather: at the head of the
-- recent errors' queues, and around the ID of each error's latest job, because jobs that are enqueued together tend to
-- fail together. The job types take turns in the sample, so that a flood of one doesn't hide the others.
-- A claim counts an attempt, and a redrive resets them. For one error, the condition is that of the list's has_error().
with newest as materialized (
    select id, tenant_id, queue_id, job_type_id, state, attempt, created_at
    from pgbroker.job
    order by id desc
    limit (select %(newest)s::bigint)
),
recent as materialized (
    select fingerprint, last_job_id
    from (
        select fingerprint, last_job_id from pgbroker.error_group where fingerprint = %(fingerprint)s::bigint
        union all
        (
            select fingerprint, last_job_id from pgbroker.error_group
            where %(fingerprint)s::bigint is null
            order by last_seen_at desc limit (select 100)
        )
    ) as wanted
    where (select count(*) from newest) = %(newest)s::bigint
),
affected as materialized (
    select queue_id
    from recent
    cross join lateral (
        select queue_id, last_seen_at from pgbroker.error_group_member where fingerprint = recent.fingerprint limit 10
    ) as member
    group by queue_id
    order by max(last_seen_at) desc
    limit 10
),
seen as (
    select * from newest
    union
    select head.* from affected cross join lateral (
        (select id, tenant_id, queue_id, job_type_id, state, attempt, created_at from pgbroker.job
            where queue_id = affected.queue_id and state = {{ job.pending }}
            order by claim_order limit (select %(newest)s::bigint / 2 / count(*) from affected))
        union all
        (select id, tenant_id, queue_id, job_type_id, state, attempt, created_at from pgbroker.job
            where queue_id = affected.queue_id and state = {{ job.scheduled }}
            order by available_at limit (select %(newest)s::bigint / count(*) from affected))
    ) as head
    union
    select near.* from recent cross join lateral (
        (select id, tenant_id, queue_id, job_type_id, state, attempt, created_at from pgbroker.job
            where id <= recent.last_job_id order by id desc limit (select %(newest)s::bigint / 4 / count(*) from recent))
        union all
        (select id, tenant_id, queue_id, job_type_id, state, attempt, created_at from pgbroker.job
            where id > recent.last_job_id order by id limit (select %(newest)s::bigint / 4 / count(*) from recent))
    ) as near
),
candidate as materialized (
    select *, count(*) over () as total
    from seen
    where attempt > (state = {{ job.running }} and %(fingerprint)s::bigint is null)::int
    order by row_number() over (partition by job_type_id order by md5(id::text))
    limit %(inspected)s::bigint
),
counted as (
    select failure.fingerprint, tenant_id, queue_id, job_type_id, count(*) as jobs
    from candidate
    cross join lateral (
        select fingerprint from pgbroker.execution
        where job_id = candidate.id and finished_at >= candidate.created_at and fingerprint is not null
        order by lease_token desc
        limit 1
    ) as failure
    where %(fingerprint)s::bigint is null or failure.fingerprint = %(fingerprint)s::bigint
    group by 1, 2, 3, 4
)
select fingerprint, (select name from pgbroker.tenant where tenant.id = tenant_id), queue_id, job_type_id, jobs, is_exact
from (
    select (select count(*) from newest) < %(newest)s::bigint and coalesce(max(total), 0) <= %(inspected)s::bigint
    from candidate
) as search (is_exact)
left join counted on true;


-- name: mute_error
-- purpose: mute an error group's alerts in the log, and write an audit entry
-- params:  fingerprint bigint, target jsonb, actor, source text; reason text (or null)
-- returns: id of the audit entry; no row if it is already muted with this reason or doesn't exist
-- locks:   the group's row
-- index:   error_group_pkey
with held as materialized (
    select fingerprint, muted_at, muted_by, mute_reason
    from pgbroker.error_group
    where fingerprint = %(fingerprint)s::bigint
      and (muted_at is null or mute_reason is distinct from %(reason)s::text)
    for no key update
), muted as (
    update pgbroker.error_group
    set muted_at = pgbroker.clock(), muted_by = %(actor)s::text, mute_reason = %(reason)s::text
    where fingerprint = (select fingerprint from held)
)
{{ audit_action(
    'error.mute', %(target)s::jsonb,
    jsonb_build_object('muted_at', muted_at, 'muted_by', muted_by, 'mute_reason', mute_reason),
    jsonb_build_object('muted_at', pgbroker.clock())
) }}
from held
returning id;


-- name: unmute_error
-- purpose: unmute an error group, and write an audit entry
-- params:  fingerprint bigint, target jsonb, actor, source text; reason text (or null)
-- returns: id of the audit entry; no row if it isn't muted or doesn't exist
-- locks:   the group's row
-- index:   error_group_pkey
with held as materialized (
    select fingerprint, muted_at, muted_by, mute_reason
    from pgbroker.error_group
    where fingerprint = %(fingerprint)s::bigint and muted_at is not null
    for no key update
), unmuted as (
    update pgbroker.error_group
    set muted_at = null, muted_by = null, mute_reason = null
    where fingerprint = (select fingerprint from held)
)
{{ audit_action(
    'error.unmute', %(target)s::jsonb,
    jsonb_build_object('muted_at', muted_at, 'muted_by', muted_by, 'mute_reason', mute_reason),
    jsonb_build_object('muted_at', null)
) }}
from held
returning id;


-- name: note_error
-- purpose: replace an error group's note, and write an audit entry
-- params:  fingerprint bigint, target jsonb, note text (null removes it), actor, source text; reason text (or null)
-- returns: id of the audit entry; no row if the note is unchanged or the group doesn't exist
-- locks:   the group's row
-- index:   error_group_pkey
with held as materialized (
    select fingerprint, note
    from pgbroker.error_group
    where fingerprint = %(fingerprint)s::bigint and note is distinct from %(note)s::text
    for no key update
), noted as (
    update pgbroker.error_group
    set note = %(note)s::text,
        noted_at = case when %(note)s::text is not null then pgbroker.clock() end,
        noted_by = case when %(note)s::text is not null then %(actor)s::text end
    where fingerprint = (select fingerprint from held)
)
{{ audit_action(
    'error.note', %(target)s::jsonb,
    jsonb_build_object('note', note), jsonb_build_object('note', %(note)s::text)
) }}
from held
returning id;
