-- purpose: put a new job ahead of its queue's backlog
-- params:  id bigint
-- returns: nothing
-- moves:
-- locks:   the job row, unless a worker is already claiming it
-- index:   job_pkey
update pgbroker.job
set claim_order = {{ front_of_queue }}
where id = (
    select id from pgbroker.job where id = %(id)s::bigint and lease_token is null for no key update skip locked
)
