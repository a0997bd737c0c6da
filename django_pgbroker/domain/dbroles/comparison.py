"""Compare a database with the declaration, and write the SQL that removes the differences."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from django_pgbroker.domain.dbroles import declaration
from django_pgbroker.domain.dbroles.catalog import SCHEMA_COMMENT, Catalog, Role, SchemaObject
from django_pgbroker.domain.dbroles.declaration import MAINTENANCE, RUNTIME_ROLES, UNRESTRICTED_ROLES, Access
from django_pgbroker.domain.dbroles.policies import POLICY_NAME, Policy, list_policy_functions
from django_pgbroker.domain.retention import DETACHED_NAME
from django_pgbroker.domain.schema_locks import LOCK_TABLES, LOCK_TIMEOUT

type Grant = tuple[str, str, str]

_BYPASSING = {"superuser", "bypassrls"}
_MAX_NAME_LENGTH = 63


class Difference(NamedTuple):
    """A problem, the statements that repair it, and the table that they lock. Without statements, repair is manual."""

    code: str
    message: str
    statements: tuple[str, ...] = ()
    table: str | None = None


def write_statements(differences: list[Difference]) -> list[str]:
    """Return the repairs, to be run in one transaction. All tables are locked together, before the first is changed."""
    statements = []
    tables = sorted({f"pgbroker.{each.table}" for each in differences if each.table and each.table.isidentifier()})
    for each in differences:
        if each.table and tables:
            statements.append(LOCK_TABLES % ",".join(tables))
            tables = []
        statements += each.statements
    return [LOCK_TIMEOUT, *statements] if statements else []


class Comparison:
    """The differences between a catalog and the declaration, with or without row-level security.

    The maintenance role is only expected if it has grants already, or with ``adds_maintenance``.
    """

    def __init__(self, catalog: Catalog, prefix: str, *, rls: bool, adds_maintenance: bool = False) -> None:
        self.catalog = catalog
        self.prefix = prefix
        self.rls = rls
        self.owner = f"{prefix}_owner"
        self.maintenance = name = f"{prefix}_{MAINTENANCE}"
        self.can_have_maintenance = (
            len(name) <= _MAX_NAME_LENGTH and "login" not in catalog.roles.get(name, Role(name)).attributes
        )
        is_granted = any(grant[0] == name for each in catalog.objects for grant in each.grants)
        absent = () if self.can_have_maintenance and (adds_maintenance or is_granted) else (MAINTENANCE,)
        self.runtime = {f"{prefix}_{role}": role for role in RUNTIME_ROLES if role not in absent}
        self.functions = list_policy_functions(
            [f"{prefix}_{role}" for role in UNRESTRICTED_ROLES if role not in absent]
        )

    def list_differences(self) -> list[Difference]:
        """Return the differences in the order in which they must be repaired."""
        found = [*self._compare_roles(), *self._compare_members(), *self._adopt_schema()]
        for each in self.catalog.objects:
            found += self._compare_object(each)
        if self.rls:
            found += self._compare_policy_functions()
        for table in self.catalog.objects:
            access = declaration.TABLES.get(table.parent or table.name)
            if table.kind == "table" and access and (self.rls or self.catalog.has_rls):
                found += _compare_policies(table, access.policy if self.rls else None)
        if self.catalog.has_rls and not self.rls:
            drop = tuple(f"drop function if exists pgbroker.{name}" for name in self.functions)
            found.append(Difference("excess_function", "The policy functions are no longer needed.", drop))
        return found

    def _compare_roles(self) -> Iterator[Difference]:
        ours = (self.owner, *self.runtime)
        for name in ours:
            role = self.catalog.roles.get(name)
            if role is None:
                yield Difference("missing_role", f"Role {name} does not exist.", (f"create role {name} nologin",))
                continue
            # Roles belong to the whole server, and other databases may depend on them, so these are only reported.
            for attribute in map(str.upper, role.attributes):
                yield Difference("unsafe_role", f"Role {name} has {attribute}. Run: ALTER ROLE {name} NO{attribute};")
            for other in role.member_of:
                yield Difference("unsafe_role", f"Role {name} is a member of {other}. Revoke that membership.")

    def _compare_members(self) -> Iterator[Difference]:
        owners = {self.owner, *(each.owner for each in self.catalog.objects)}
        for role in self.catalog.roles.values():
            granted = ", ".join(name for name in self.runtime if name in role.member_of)
            for name in (role.name, *role.member_of) if granted else ():
                excess = [each.upper() for each in self.catalog.roles[name].attributes if each in _BYPASSING]
                if excess := excess + ["ownership"] * (name in owners):
                    source = "" if name == role.name else f" through {name}"
                    yield Difference(
                        "unsafe_member",
                        f"{role.name} is a member of {granted} and has {' and '.join(excess)}{source}. "
                        "Remove that, or use a separate login at runtime.",
                    )

    def _adopt_schema(self) -> Iterator[Difference]:
        schema = self.catalog.objects[0]
        if self.catalog.prefix == self.prefix and schema.owner == self.owner:
            return
        former = self.catalog.roles.get(schema.owner, Role(schema.owner))
        is_ours = former.name in {self.owner, *self.runtime}
        if not (is_ours or "superuser" in former.attributes or self.owner in former.member_of):
            yield Difference(
                "former_owner",
                f"{former.name} owns the schema and needs membership of {self.owner} to keep running migrations.",
                (f"grant {self.owner} to {former.name}",),
            )
        yield Difference(
            "not_applied",
            "The roles have not been applied to schema pgbroker.",
            (f"comment on schema pgbroker is '{SCHEMA_COMMENT}{self.prefix}'",),
        )

    def _compare_object(self, found: SchemaObject) -> Iterator[Difference]:
        # An identity sequence changes owner with its table.
        if found.owner != self.owner and not (found.kind == "sequence" and found.parent):
            yield Difference(
                "wrong_owner",
                f"The owner of {found} is {found.owner} instead of {self.owner}.",
                (f"alter {found} owner to {self.owner}",),
                found.name if found.kind == "table" else None,
            )
        if not found.owner_has_all:
            repair = f"grant all on {found} to {self.owner}"
            yield Difference("missing_grant", f"{self.owner} lacks privileges on {found}.", (repair,))
        access = self._find_access(found)
        if access is None:
            yield Difference(
                "undeclared",
                f"This version of django_pgbroker has no grants or policy for {found}. Move it to another schema.",
            )
            return
        if found.is_definer != access.is_definer:
            mode = "security definer" if access.is_definer else "security invoker"
            yield Difference("changed_function", f"The {found} is not {mode.upper()}.", (f"alter {found} {mode}",))
        yield from self._compare_grants(found, access)

    def _find_access(self, found: SchemaObject) -> Access | None:
        match found.kind:
            case "schema":
                return declaration.SCHEMA
            case "sequence":
                return declaration.SEQUENCES.get(found.name, Access())
            case "function" if found.name in self.functions:
                return declaration.CALLABLE_BY_ALL._replace(is_definer=self.functions[found.name].is_definer)
            case "function":
                return declaration.FUNCTIONS.get(found.name.partition("(")[0])
            case "table" if access := (declaration.TABLES | declaration.PARTITIONS).get(found.name):
                return access._replace(both=f"select {access.both}", reader="select")
            case "table" if not (found.parent or re.match(DETACHED_NAME, found.name)):
                return None
        return Access()

    def _compare_grants(self, found: SchemaObject, access: Access) -> Iterator[Difference]:
        wanted = {
            (name, privilege, column)
            for name, role in self.runtime.items()
            for privilege, column in access.list_privileges(role, found.columns)
        }
        wanted -= {grant for grant in wanted if grant[2] and (*grant[:2], "") in wanted}
        granted_now = {(name, privilege, column) for name, privilege, column, _ in found.grants if name != self.owner}
        for name, privileges in _by_grantee(granted_now - wanted):
            message, revoke = (
                f"{name} has excess {privileges} on {found}.",
                f"revoke {privileges} on {found} from {name}",
            )
            if name == "PUBLIC" or name in self.runtime:
                # Revoking a privilege on a table also revokes it on each column.
                kept = _by_grantee(grant for grant in wanted & granted_now if grant[0] == name and grant[2])
                restore = (f"grant {columns} on {found} to {name}" for _, columns in kept)
                yield Difference("excess_grant", message, (f"{revoke} cascade", *restore))
            else:
                yield Difference("foreign_grant", f"{message} Grant it one of the roles, then run: {revoke};")
        grantable = {(name, privilege, column) for name, privilege, column, can_grant in found.grants if can_grant}
        for name, privileges in _by_grantee(grantable & wanted):
            revoke = f"revoke grant option for {privileges} on {found} from {name} cascade"
            yield Difference("excess_grant", f"{name} has the GRANT OPTION for {privileges} on {found}.", (revoke,))
        for name, privileges in _by_grantee(wanted - granted_now):
            grant = f"grant {privileges} on {found} to {name}"
            yield Difference("missing_grant", f"{name} lacks {privileges} on {found}.", (grant,))

    def _compare_policy_functions(self) -> Iterator[Difference]:
        bodies = {each.name: each.body for each in self.catalog.objects}
        for name, function in self.functions.items():
            if bodies.get(name) == function.body:
                continue
            target = f"function pgbroker.{name}"
            # A low cost keeps the plans that statements have without policies.
            create = (
                f"create or replace {target} returns {function.returns} language plpgsql {function.options} cost 2 "
                f"security {'definer' if function.is_definer else 'invoker'} set search_path = pg_catalog, pg_temp "
                f"as $${function.body}$$"
            )
            grant = f"grant execute on {target} to {', '.join(self.runtime)}"
            repair = (create, f"alter {target} owner to {self.owner}", f"revoke all on {target} from public", grant)
            state = "changed" if name in bodies else "missing"
            yield Difference(f"{state}_function", f"The {target} is {state}.", repair)


def _compare_policies(table: SchemaObject, wanted: Policy | None) -> Iterator[Difference]:
    def differ(code: str, message: str, *statements: str) -> Difference:
        return Difference(code, message, statements, table.name)

    target = f"pgbroker.{table.name}"
    policies = {name: tuple(definition) for name, *definition in table.policies}
    own = policies.pop(POLICY_NAME, None) if wanted else None
    for name in policies:
        yield differ("excess_policy", f"The {table} has the extra policy {name}.", f"drop policy {name} on {target}")
    if wanted is None:
        if table.has_rls:
            disable = f"alter {table} disable row level security, no force row level security"
            yield differ("excess_rls", f"Row-level security is enabled on {table}.", disable)
        return
    create = f"create policy {POLICY_NAME} on {target} using ({wanted.using}) with check ({wanted.check})"
    if own is None:
        yield differ("missing_policy", f"The {table} lacks the policy {POLICY_NAME}.", create)
    elif own != (*wanted, True):
        drop = f"drop policy {POLICY_NAME} on {target}"
        yield differ("changed_policy", f"The policy {POLICY_NAME} on {table} is changed.", drop, create)
    if not (table.has_rls and table.is_forced):
        enable = f"alter {table} enable row level security, force row level security"
        yield differ("missing_rls", f"Row-level security is not enabled and forced on {table}.", enable)


def _by_grantee(grants: Iterable[Grant]) -> Iterator[tuple[str, str]]:
    """Yield each grantee and its privileges as SQL, such as ``INSERT, UPDATE (state, unmet)``."""
    grouped: dict[str, dict[tuple[str, bool], list[str]]] = defaultdict(lambda: defaultdict(list))
    for name, privilege, column in sorted(grants):
        grouped[name][privilege.upper(), bool(column)].append(column)
    for name, privileges in grouped.items():
        parts = (f"{each} ({', '.join(columns)})" if some else each for (each, some), columns in privileges.items())
        yield name, ", ".join(parts)
