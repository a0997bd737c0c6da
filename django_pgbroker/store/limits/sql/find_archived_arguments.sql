-- purpose: read the arguments of finished jobs
-- params:  ids bigint[]
-- returns: id, arguments (JSON text), version
-- moves:
-- locks:   none
-- index:   archived_job_pkey
select id, arguments::text, version
from pgbroker.archived_job
where id = any (%(ids)s::bigint[])
