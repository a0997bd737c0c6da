-- purpose: sample every queue without storing the result, for pages that are opened while no worker samples
-- params:  bound bigint (rows counted per state), head bigint (rows read for the age)
-- returns: id, oldest, pending, running, scheduled, blocked, parked
-- moves:
-- locks:   none
-- index:   job_claim, job_due, job_running, job_blocked, job_parked
with stale as (select id from pgbroker.queue),
{{ queue_samples }}
select id, oldest, pending, running, scheduled, blocked, parked from sample
