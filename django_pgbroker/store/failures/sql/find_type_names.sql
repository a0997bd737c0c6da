-- purpose: the names of all job types, for those who mistype one
-- params:
-- returns: name
-- moves:
-- locks:   none
-- index:
select name
from pgbroker.job_type
order by name
