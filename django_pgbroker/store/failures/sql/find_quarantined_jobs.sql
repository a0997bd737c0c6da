-- purpose: find the first jobs that are quarantined for crashing their workers or for their error
-- params:  batch bigint
-- returns: id
-- moves:
-- locks:   none
-- index:   job_parked
-- They are parked on a negated fingerprint. That is a hash, so it is far below the negated job type IDs.
select id
from pgbroker.job
where state = {{ job.parked }} and parked_on < (select -max(id) from pgbroker.job_type)
order by parked_on, claim_order, id
limit %(batch)s::bigint
