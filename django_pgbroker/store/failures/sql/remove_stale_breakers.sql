-- purpose: delete closed breakers that no process has declared for a day, with their history
-- params:
-- returns: name
-- moves:
-- locks:   those breaker rows
-- index:
with removed as (
    delete from pgbroker.breaker
    where state = {{ breaker.closed }} and declared_at < (select pgbroker.clock()) - interval '1 day'
    returning id, name
),
forgotten as (
    delete from pgbroker.breaker_change
    where breaker_id = any (array(select id from removed))
)
select name
from removed
