-- purpose: renew a worker's leases, and record which jobs have started
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[], begun boolean[]; lease_seconds float8
-- returns: only the jobs that need attention: id and 'busy' (locked, so retry next time), 'stale', or 'cancelled'
--          (renewed, but a cancellation was requested)
-- moves:
-- locks:   job rows by id, skipping locked rows, so that one locked row can't delay all leases
-- index:   job_pkey
-- A lease that is already longer is not written, because its atomic job may have a snapshot open.
with held as materialized (
    select id, cancel_requested_at, started_at, lease_expires_at
    from pgbroker.job
    where {{ is_claim_held }}
    order by id
    for no key update skip locked
),
renewed as (
    update pgbroker.job
    set lease_expires_at = pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second',
        started_at = coalesce(
            started_at,
            case when (%(begun)s::boolean[])[width_bucket(id, %(ids)s::bigint[])] then pgbroker.clock() end
        )
    where id = any (array(
        select id from held
        where started_at is null or lease_expires_at < pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second'
    ))
)
select
    claim.id,
    case
        when exists (
            select from pgbroker.job where job.id = claim.id and job.lease_token = claim.token and job.state = {{ job.running }}
        ) then 'busy'
        else 'stale'
    end
from unnest(%(ids)s::bigint[], %(tokens)s::bigint[]) as claim (id, token)
where (select count(*) from held) < cardinality(%(ids)s::bigint[])
  and not exists (select from held where held.id = claim.id)
union all
select id, 'cancelled' from held where cancel_requested_at is not null
