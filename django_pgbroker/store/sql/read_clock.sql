-- purpose: read the database's time
-- params:
-- returns: now
-- moves:
-- locks:   none
-- index:
select pgbroker.clock() as now;
