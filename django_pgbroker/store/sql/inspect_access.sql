-- purpose: read how roles and row-level security affect the current role; this needs no privileges
-- params:  comment text (the start of the comment on the schema)
-- returns: the fields of SessionAccess; no row without the tables
-- moves:
-- locks:   none
-- index:
select
    current_user::text,
    prefix,
    array(
        select substr(rolname, length(prefix) + 2)
        from pg_roles
        where rolname ~ ('^' || prefix || '_(owner|producer|worker|operator|reader)$')
            and pg_has_role(pg_roles.oid, 'usage')
    ),
    job.relrowsecurity and exists (select from pg_proc where proname = 'sees_all_tenants' and pronamespace = home.oid),
    row_security_active(job.oid)
from pg_namespace as home
join pg_class as job on job.relnamespace = home.oid and job.relname = 'job'
cross join substring(obj_description(home.oid, 'pg_namespace'), '^' || %(comment)s::text || '([a-z0-9_]+)$') as prefix
where nspname = 'pgbroker'
