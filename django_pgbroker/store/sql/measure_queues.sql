-- purpose: sample every queue without storing the result, for pages that are opened while no worker samples
-- params:  bound bigint (rows counted per state), head bigint (rows read for the age)
-- returns: id, oldest, pending, running, scheduled, blocked, parked
-- moves:
-- locks:   none
-- index:   job_claim, job_due, job_running, job_blocked, job_parked
-- The array keeps the planner from expecting hundreds of queues in a table that was never analyzed.
with stale as (select unnest(array(select id from pgbroker.queue)) as id),
{{ queue_samples }}
select id, oldest, pending, running, scheduled, blocked, parked from sample
