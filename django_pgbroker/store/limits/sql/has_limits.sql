-- purpose: find out whether a project that declares no limits has anything to remove
-- params:
-- returns: whether any declared limit or fair queue is stored
-- moves:
-- locks:   none
-- index:
select exists (select from pgbroker.job_limit where declared_by is not null) or exists (select from pgbroker.queue where is_fair)
