-- purpose: list the names of all breakers, to suggest one
-- params:
-- returns: name
-- moves:
-- locks:   none
-- index:
select name
from pgbroker.breaker
order by name
