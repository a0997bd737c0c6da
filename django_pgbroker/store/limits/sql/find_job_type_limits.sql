-- purpose: read the limits on job types
-- params:
-- returns: id, name, kind, overridden_at, the names of its job types
-- moves:
-- locks:   none
-- index:
select job_limit.id, job_limit.name, kind, overridden_at, array_agg(job_type.name)
from pgbroker.job_limit
join pgbroker.limit_job_type on limit_id = job_limit.id
join pgbroker.job_type on job_type.id = job_type_id
group by job_limit.id
