-- purpose: list the names of all job types, to suggest one
-- params:
-- returns: name
-- moves:
-- locks:   none
-- index:
select name
from pgbroker.job_type
order by name
