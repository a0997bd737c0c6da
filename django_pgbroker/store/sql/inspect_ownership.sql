-- purpose: check whether the current role has the privileges of the tables' owner
-- params:
-- returns: the role, the owner, whether the role has its privileges
-- moves:
-- locks:   none
-- index:   the catalogue's own
select current_user::text, relowner::regrole::text, pg_has_role(relowner, 'usage')
from pg_class
where relnamespace = 'pgbroker'::regnamespace and relname = 'job'
