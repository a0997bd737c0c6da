-- purpose: find the first jobs that wait in quarantine because they killed their workers, or for their error
-- params:  batch bigint
-- returns: id
-- moves:
-- locks:   none
-- index:   job_parked
-- They are parked on a negated fingerprint, a hash, which lies far below the negated ids of the job types.
select id
from pgbroker.job
where state = {{ job.parked }} and parked_on < (select -max(id) from pgbroker.job_type)
order by parked_on, claim_order, id
limit %(batch)s::bigint
