-- purpose: say what time it is by the database
-- params:
-- returns: now
-- moves:
-- locks:   none
-- index:
select pgbroker.clock() as now;
