-- The SQL for database_roles.py: read roles, grants and policies from PostgreSQL's catalog.


-- name: inspect_access
-- purpose: read how roles and row-level security affect the current role; this needs no privileges
-- params:  comment text (the start of the comment on the schema)
-- returns: the fields of SessionAccess; no row without the tables
select
    current_user::text,
    prefix,
    array(
        select substr(rolname, length(prefix) + 2)
        from pg_roles
        where rolname ~ ('^' || prefix || '_(owner|producer|worker|operator|reader|maintenance)$')
            and pg_has_role(pg_roles.oid, 'usage')
            -- The name may belong to a project's own login, and the policies that 0.2.0 applies hide all rows from the role.
            and not (rolname = prefix || '_maintenance' and (rolcanlogin or exists (
                select from pg_proc
                where proname = 'sees_all_tenants' and pronamespace = home.oid and strpos(prosrc, rolname) = 0
            )))
    ),
    job.relrowsecurity and exists (select from pg_proc where proname = 'sees_all_tenants' and pronamespace = home.oid),
    row_security_active(job.oid)
from pg_namespace as home
join pg_class as job on job.relnamespace = home.oid and job.relname = 'job'
cross join substring(obj_description(home.oid, 'pg_namespace'), '^' || %(comment)s::text || '([a-z0-9_]+)$') as prefix
where nspname = 'pgbroker';


-- name: inspect_privileges
-- purpose: list the schema and its objects with their owners, grants and policies. The schema comes first, then the
--          tables. Policies name the schema of a function only if it isn't in search_path.
-- returns: the fields of SchemaObject
with home as (
    select oid, nspowner, nspacl from pg_namespace where nspname = 'pgbroker'
),
object as (
    select 1 as position, 'schema' as kind, 'n' as code, 'pgbroker' as name, oid, nspowner as owner, nspacl as acl
    from home
    union all
    select 2, 'table', 'r', quote_ident(relname), oid, relowner, relacl
    from pg_class
    where relnamespace = (select oid from home) and relkind in ('r', 'p', 'v', 'm', 'f')
    union all
    select 3, 'sequence', 's', quote_ident(relname), oid, relowner, relacl
    from pg_class
    where relnamespace = (select oid from home) and relkind = 'S'
    union all
    select 4, 'type', 'r', quote_ident(relname), oid, relowner, null
    from pg_class
    where relnamespace = (select oid from home) and relkind = 'c'
    union all
    select
        5, 'function', 'f', quote_ident(proname) || '(' || oidvectortypes(proargtypes) || ')', oid, proowner,
        coalesce(proacl, acldefault('f', proowner))
    from pg_proc
    where pronamespace = (select oid from home) and prokind = 'f'
)
select
    kind, name, owner::regrole::text,
    (
        select relname::text
        from pg_class as parent
        where parent.oid = case
            when relation.relispartition then pg_partition_root(relation.oid)::oid
            when kind = 'sequence' then (
                select refobjid from pg_depend
                where classid = 'pg_class'::regclass and objid = object.oid and deptype in ('a', 'i')
            )
        end
    ),
    array(select quote_ident(attname) from pg_attribute where attrelid = relation.oid and attnum > 0 and not attisdropped),
    array_to_json(array(
        select json_build_array(
            case when grantee = 0 then 'PUBLIC' else grantee::regrole::text end, lower(privilege_type), column_name,
            is_grantable
        )
        from (
            select '' as column_name, object.acl
            union all
            select quote_ident(attname), attacl from pg_attribute where attrelid = relation.oid and not attisdropped
        ) as granted
        cross join aclexplode(nullif(granted.acl, '{}'))
        where grantee <> owner
    )),
    acl is null or not exists (
        select from aclexplode(acldefault(code::"char", owner))
        where grantee = owner
            and privilege_type not in (select privilege_type from aclexplode(nullif(acl, '{}')) where grantee = owner)
    ),
    relation.relrowsecurity is true,
    relation.relforcerowsecurity is true,
    array_to_json(array(
        select json_build_array(
            quote_ident(polname), pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid),
            polpermissive and polcmd = '*' and polroles = '{0}'
        )
        from pg_policy
        where polrelid = relation.oid
    )),
    routine.prosrc,
    routine.prosecdef is true
from object
left join pg_class as relation on kind = 'table' and relation.oid = object.oid
left join pg_proc as routine on kind = 'function' and routine.oid = object.oid
order by position, name;


-- name: inspect_roles
-- purpose: list the server's roles with their attributes and memberships. Since PostgreSQL 16, the creator of a role is
--          a member that can neither inherit it nor switch to it, which doesn't count.
-- returns: the fields of Role
with recursive direct as (
    select member, roleid
    from pg_auth_members
    where not to_jsonb(pg_auth_members) @> '{"inherit_option": false, "set_option": false}'
),
membership as (
    select member, roleid from direct
    union
    select membership.member, direct.roleid from membership join direct on direct.member = membership.roleid
)
select
    quote_ident(rolname),
    array_remove(array[
        case when rolcanlogin then 'login' end, case when rolsuper then 'superuser' end,
        case when rolbypassrls then 'bypassrls' end, case when rolcreaterole then 'createrole' end,
        case when rolreplication then 'replication' end
    ], null),
    array(select roleid::regrole::text from membership where member = pg_roles.oid order by 1)
from pg_roles
order by rolname;


-- name: can_create_roles
-- purpose: check whether the current role can create roles
-- returns: one boolean
select rolsuper or rolcreaterole from pg_roles where rolname = current_user;
