-- purpose: add error deltas to their groups, and keep a sample of the latest error
-- params:  ids bigint[] (deltas that the caller has locked), sample_seconds float8 (the age at which a traceback is
--          replaced)
-- returns: the number of deltas processed
-- moves:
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
select count(*) from taken
