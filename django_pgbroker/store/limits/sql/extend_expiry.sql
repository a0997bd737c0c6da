-- purpose: move the expiry and the deadline of waiting jobs, if the given ones are later
-- params:  ids bigint[] (sorted, unique), and by the same position: expiries float8[] and deadlines float8[] (seconds from
--          now, or null for never)
-- returns: nothing
-- moves:
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
update pgbroker.job as job
set (expires_at, deadline_at) = (
    select
        greatest(job.expires_at, coalesce(pgbroker.clock() + make_interval(secs => (%(expiries)s::float8[])[position]), 'infinity')),
        nullif(greatest(
            coalesce(job.deadline_at, 'infinity'),
            coalesce(pgbroker.clock() + make_interval(secs => (%(deadlines)s::float8[])[position]), 'infinity')
        ), 'infinity')
    from width_bucket(job.id, %(ids)s::bigint[]) as position
)
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }}
