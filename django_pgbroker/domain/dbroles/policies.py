"""Row-level security policies, and the SQL functions that they call.

Expressions are written exactly as ``pg_policies`` shows them, so ``check`` can compare them without changing anything.
A function without arguments is wrapped in a subquery, which PostgreSQL evaluates once per statement.
"""
# ruff: noqa: S608

from typing import NamedTuple

POLICY_NAME = "tenant_isolation"

#: This function exists while row-level security is enabled by ``apply``.
MARKER_FUNCTION = "sees_all_tenants()"


class Policy(NamedTuple):
    """The conditions for reading a row and for writing one."""

    using: str
    check: str


def any_of(*conditions: str) -> str:
    return f"({' OR '.join(conditions)})" if len(conditions) > 1 else conditions[0]


def all_of(*conditions: str) -> str:
    return f"({' AND '.join(conditions)})" if len(conditions) > 1 else conditions[0]


def _once(function: str) -> str:
    return f"( SELECT pgbroker.{function}() AS {function})"


def is_active(column: str = "tenant_id") -> str:
    """Return the condition that the column has the ID of an active tenant."""
    return f"({column} = ANY ({_once('active_tenant_ids')}::bigint[]))"


def sees(parent: str, column: str) -> str:
    """Return the condition that the column refers to a visible row."""
    return f"pgbroker.sees_{parent}({column})"


def links(**parents: str) -> list[str]:
    """Return the conditions that these columns don't refer to a row of another tenant."""
    return [any_of(f"({column} IS NULL)", f"pgbroker.may_link_{to}({column})") for column, to in parents.items()]


def policy(*visible: str, check: str | None = None) -> Policy:
    """Allow rows that meet any condition. The test for all tenants is first, so workers evaluate nothing else."""
    is_all = _once("sees_all_tenants")
    # The planner expects IS NOT NULL to keep nearly all rows, and so chooses the same plans as without a policy.
    using = f"(NULLIF({any_of(is_all, *visible)}, false) IS NOT NULL)"
    return Policy(using, any_of(is_all, *([check] if check else visible)))


def by_tenant(**parents: str) -> Policy:
    """Return the policy of a table with ``tenant_id``. Each keyword is a column that refers to a job or a group."""
    return policy(is_active(), check=all_of(is_active(), *links(**parents)))


ALL_TENANTS_ONLY = policy()
HAS_ACTIVE_NAME = f"(name = ANY ({_once('active_tenant_names')}::text[]))"
#: A list of occurrences reads past those of other tenants, where ``sees()`` would run a query for each.
HAS_VISIBLE_SCHEDULE = f"(schedule_id = ANY ({_once('visible_schedule_ids')}::bigint[]))"
IN_ANY_TENANT = f"(cardinality({_once('active_tenant_names')}) > 0)"

#: Statistics on the live tables are unreliable, and a sequential scan would stay in a function's plan cache.
_BY_INDEX = "set enable_seqscan = off"


class PolicyFunction(NamedTuple):
    """A PL/pgSQL function that ``apply`` creates together with the policies."""

    body: str
    returns: str = "boolean"
    options: str = "stable parallel safe"
    is_definer: bool = False


def list_policy_functions(unrestricted_roles: list[str]) -> dict[str, PolicyFunction]:
    """Return the functions by signature. Only members of ``unrestricted_roles`` can act for all tenants."""
    is_member = " or ".join(f"pg_has_role('{role}', 'usage')" for role in unrestricted_roles)
    return {
        MARKER_FUNCTION: _returning(f"(current_setting('pgbroker.tenants', true) = '*') is true and ({is_member})"),
        "active_tenant_names()": _returning(
            "case when starts_with(current_setting('pgbroker.tenants', true), '{') "
            "then current_setting('pgbroker.tenants')::text[] "
            "else array_remove(array[coalesce(current_setting('pgbroker.tenant', true), '')], '') end",
            "text[]",
        ),
        "active_tenant_ids()": _returning(
            "array(select id from pgbroker.tenant where name = any ((select pgbroker.active_tenant_names())::text[]))",
            "bigint[]",
        ),
        "visible_schedule_ids()": _returning("array(select id from pgbroker.schedule)", "bigint[]"),
        "sees_live_job(bigint)": _finding("job"),
        # Only a volatile function sees a row that the calling statement has inserted.
        "sees_new_job(bigint)": _finding("job")._replace(options=f"volatile {_BY_INDEX}"),
        "sees_job(bigint)": _finding("job", "archived_job"),
        "sees_group(bigint)": _finding("run_group"),
        "sees_schedule(bigint)": _finding("schedule"),
        "may_link_job(bigint)": _linking("job", "job_id_seq"),
        "may_link_group(bigint)": _linking("group", "run_group_id_seq"),
    }


def _returning(expression: str, returns: str = "boolean") -> PolicyFunction:
    return PolicyFunction(f"begin return {expression}; end", returns)


def _finding(*tables: str) -> PolicyFunction:
    tests = (f"if exists (select from pgbroker.{table} where id = $1) then return true; end if;" for table in tables)
    return PolicyFunction(f"begin {' '.join(tests)} return false; end", options=f"stable parallel safe {_BY_INDEX}")


def _linking(parent: str, sequence: str) -> PolicyFunction:
    """Accept a visible or deleted parent. A job can outlive its run group, and an edge can outlive its parent job."""
    body = f"""
declare
    scope text := coalesce(current_setting('pgbroker.tenants', true), '');
    is_deleted boolean;
begin
    if scope = '*' then
        return false;
    elsif {sees(parent, "$1")} then
        return true;
    end if;
    perform set_config('pgbroker.tenants', '*', true);
    is_deleted := not {sees(parent, "$1")} and $1 <= (select last_value from pgbroker.{sequence} where is_called);
    perform set_config('pgbroker.tenants', scope, true);
    return is_deleted is true;
end
"""
    return PolicyFunction(body, options="stable", is_definer=True)
