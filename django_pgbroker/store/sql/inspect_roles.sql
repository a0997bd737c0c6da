-- purpose: list the server's roles with their attributes and memberships. Since PostgreSQL 16, the creator of a role is
--          a member that can neither inherit it nor switch to it, which doesn't count.
-- params:
-- returns: the fields of Role
-- moves:
-- locks:   none
-- index:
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
order by rolname
