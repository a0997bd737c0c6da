-- purpose: request the cancellation of running jobs; their workers stop them, and the acknowledgement archives them
-- params:  ids bigint[], actor text, reason text (or null)
-- returns: id; no row for a job that isn't running or already has a request, which is kept
-- moves:
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_running
update pgbroker.job
set cancel_requested_at = pgbroker.clock(), cancel_requested_by = %(actor)s::text, cancel_reason = %(reason)s::text
where id = any (%(ids)s::bigint[]) and state = {{ job.running }} and cancel_requested_at is null
returning id
