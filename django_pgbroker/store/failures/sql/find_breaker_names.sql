-- purpose: the names of all breakers, for those who mistype one
-- params:
-- returns: name
-- moves:
-- locks:   none
-- index:
select name
from pgbroker.breaker
order by name
