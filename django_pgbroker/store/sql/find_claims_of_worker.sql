-- purpose: list a worker's claims, after it lost its connection during a commit
-- params:  worker_id bigint, registration text
-- returns: id, lease_token
-- moves:
-- locks:   none
-- index:   job_running
select id, lease_token
from pgbroker.job
where state = {{ job.running }} and worker_id = %(worker_id)s::bigint and {{ is_registered }}
order by id
