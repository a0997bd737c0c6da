-- purpose: store the result of a running job's step, or its cursor (the empty name)
-- params:  id bigint, token bigint, name text, result text (JSON)
-- returns: job_id; no row, and nothing is written, if the claim has ended
-- moves:
-- locks:   KEY SHARE on the job row until the caller's transaction ends. Renewals and cancellations proceed, but an
--          acknowledgement or a reclaim skips the job until then. Waits for one that is in progress.
-- index:   job_running
with held as materialized (
    select id
    from pgbroker.job
    where id = %(id)s::bigint and state = {{ job.running }} and lease_token = %(token)s::bigint
    for key share
)
insert into pgbroker.job_step as step (job_id, name, lease_token, result, finished_at)
select id, %(name)s::text, %(token)s::bigint, %(result)s::text::jsonb, pgbroker.clock()
from held
on conflict (job_id, name) do update
set lease_token = excluded.lease_token,
    result = excluded.result,
    finished_at = excluded.finished_at
returning job_id
