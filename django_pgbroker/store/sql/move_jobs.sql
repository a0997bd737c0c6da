-- purpose: move waiting jobs to another queue
-- params:  ids bigint[], queue text
-- returns: id; no row for a job that is already in that queue, and no rows if the queue doesn't exist
-- moves:
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
update pgbroker.job
set queue_id = (select id from pgbroker.queue where name = %(queue)s::text),
    fair_tenant_id = case when (select is_fair from pgbroker.queue where name = %(queue)s::text) then tenant_id end,
    claim_order = {{ claim_order(available_at, priority, (select ageing_seconds from pgbroker.queue where name = %(queue)s::text)) }}
where id = any (%(ids)s::bigint[])
  and state <> {{ job.running }}
  and queue_id <> (select id from pgbroker.queue where name = %(queue)s::text)
returning id
