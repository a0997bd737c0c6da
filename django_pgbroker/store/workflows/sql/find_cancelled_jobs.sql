-- purpose: tell cancelled jobs that others hold from those that have come back or are gone
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[]) and state = {{ job.cancelled }}
