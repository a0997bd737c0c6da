-- purpose: list the names that a limit can be set on, to suggest one
-- params:  most int (of each kind)
-- returns: name
-- moves:
-- locks:   none
-- index:
(select name from pgbroker.job_limit limit %(most)s::int)
union (select name from pgbroker.job_type limit %(most)s::int)
union (select 'queue:' || name from pgbroker.queue limit %(most)s::int)
union (select 'tenant:' || name from pgbroker.tenant limit %(most)s::int)
