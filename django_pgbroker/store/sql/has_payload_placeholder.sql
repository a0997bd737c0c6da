-- purpose: check whether a job has the arguments that the current transaction enqueued, which a duplicate may not
-- params:  id bigint, placeholder text
-- returns: a row if it has
-- moves:
-- locks:   none
-- index:   job_payload_pkey
select true
from pgbroker.job_payload
where job_id = %(id)s::bigint and arguments ->> 'pgbroker.file' = %(placeholder)s::text
