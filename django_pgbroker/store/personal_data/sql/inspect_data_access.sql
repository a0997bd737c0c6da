-- purpose: find whether this connection can erase data, and whether policies may hide rows from it
-- params:
-- returns: the role, the owner of the audit log, whether the role has its privileges, whether row-level security applies,
--          whether the policies are those of pgbroker_dbroles
-- moves:
-- locks:   none
-- index:   the catalogue's own
select
    current_user::text, relowner::regrole::text, pg_has_role(relowner, 'usage'),
    exists (select from pg_class where relnamespace = 'pgbroker'::regnamespace and relrowsecurity and row_security_active(oid)),
    to_regprocedure('pgbroker.sees_all_tenants()') is not null
from pg_class
where oid = 'pgbroker.audit_entry'::regclass
