-- purpose: find out whether a project that declares no limits has anything to remove or rename
-- params:
-- returns: whether any limit or fair queue is stored
-- moves:
-- locks:   none
-- index:
select exists (select from pgbroker.job_limit) or exists (select from pgbroker.queue where is_fair)
