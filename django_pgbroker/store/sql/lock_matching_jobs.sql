-- purpose: lock the next live jobs that match a filter
-- params:  after, until bigint (after < id <= until), batch bigint, states smallint[], tried boolean, queue, job_type,
--          tenant text, created_after, created_before timestamptz (null: any)
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   the jobs' rows by id, waiting for claims and other actions; jobs that no longer match after the wait are
--          left out
-- index:   job_pkey
select {{ matched_columns }}
from pgbroker.job
where id > %(after)s::bigint
  and id <= %(until)s::bigint
  and state = any (%(states)s::smallint[])
  and {{ job_filter }}
order by id
limit %(batch)s::bigint
for update
