-- purpose: give the extended leases of silent workers the expiry time that heartbeats would have left
-- params:  lease_seconds float8
-- returns: nothing
-- moves:
-- locks:   job rows by id, skipping locked rows
-- index:   job_running, worker_pkey
-- An extended lease is recognized by its exact length. One from a worker with another LEASE_SECONDS runs to its end.
update pgbroker.job as job
set lease_expires_at = (
    select heartbeat_at + %(lease_seconds)s::float8 * interval '1 second' from pgbroker.worker where id = job.worker_id
)
where id = any (array(
    select id
    from pgbroker.job as running
    where state = {{ job.running }}
      and lease_expires_at = {{ extended_lease(started_at) }}
      and (select heartbeat_at from pgbroker.worker where id = running.worker_id)
          < pgbroker.clock() - %(lease_seconds)s::float8 * interval '1 second'
    order by id
    for no key update skip locked
))
