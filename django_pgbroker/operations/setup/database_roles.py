"""Apply and check the PostgreSQL roles and row-level security."""

import re
from functools import partial

from django.db import DatabaseError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.dbroles.comparison import Comparison, Difference, write_statements
from django_pgbroker.domain.dbroles.declaration import DEFAULT_PREFIX
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.schema_locks import MIGRATE_LOCK, PARTITION_LOCK
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.database_roles import SessionAccess, inspect_access, read_catalog, require_worker_access
from django_pgbroker.store.errors import find_sqlstate
from django_pgbroker.store.gateway import CallerGateway

_LOCK = f"select pg_advisory_xact_lock({MIGRATE_LOCK}), pg_advisory_xact_lock({PARTITION_LOCK})"

_NEXT_STEPS = {
    "42501": "Use the login that owns the tables. The first time, it also needs CREATEROLE and CREATE on the database. "
    "Or give the output of `manage.py pgbroker_dbroles sql` to your database administrator.",
    "55P03": "A long transaction is using the tables. Try again when it has finished.",
}


def compare_roles(
    alias: str, prefix: str | None = None, *, rls: bool | None = None, adds_maintenance: bool = False
) -> Comparison:
    """Compare the database with the declaration. With ``rls=None``, row-level security should stay as it is."""
    if prefix is not None and not re.fullmatch(r"(?!pg(_|$))[a-z][a-z0-9_]{0,53}", prefix):
        raise ConfigurationError(
            f"The prefix {prefix!r} is invalid. Use up to 54 lowercase letters, digits and underscores, starting with "
            "a letter. PostgreSQL reserves 'pg_'."
        )
    catalog = read_catalog(CallerGateway(alias))
    if not any(each.name == "job" for each in catalog.objects):
        raise ConfigurationError(
            f"The database {alias!r} has no django_pgbroker tables. Run `manage.py migrate` first."
        )
    if rls and not any(each.name.startswith("create_partition(") for each in catalog.objects):
        raise ConfigurationError(f"The database {alias!r} has unapplied migrations. Run `manage.py migrate` first.")
    if prefix and prefix != catalog.prefix and catalog.objects[0].owner == f"{catalog.prefix}_owner":
        raise ConfigurationError(
            f"This database already uses the prefix {catalog.prefix!r}. Leave out --prefix, or rename the roles "
            "with ALTER ROLE first."
        )
    prefix = prefix or catalog.prefix or DEFAULT_PREFIX
    comparison = Comparison(
        catalog, prefix, rls=catalog.has_rls if rls is None else rls, adds_maintenance=adds_maintenance
    )
    for name in (comparison.owner, *comparison.runtime) if prefix != catalog.prefix else ():
        if name in catalog.roles and "login" in catalog.roles[name].attributes:
            raise ConfigurationError(f"{name} is already the name of a login. Choose other role names with --prefix.")
    return comparison


def choose_rls(*, disable: bool = False) -> bool | None:
    """Return the ``rls`` argument for this process.

    ``TENANCY`` enables row-level security. A process with other settings must not disable it by accident.
    """
    if not get_settings().tenancy:
        return False if disable else None
    if disable:
        raise ConfigurationError("Set PGBROKER['TENANCY'] to False before you disable row-level security.")
    return True


def apply_roles(
    alias: str, prefix: str | None = None, *, rls: bool | None = None, adds_maintenance: bool = True
) -> list[Difference]:
    """Repair the differences in one transaction, and return those that were repaired.

    The maintenance role is left out if it doesn't exist and this login can't create it.
    """
    adds_maintenance = adds_maintenance and _can_add_maintenance(alias, prefix)
    compare = partial(compare_roles, alias, prefix, rls=rls, adds_maintenance=adds_maintenance)
    if not write_statements(compare().list_differences()):
        return []
    gateway = CallerGateway(alias)
    try:
        with gateway.all_or_nothing(read_committed=True):
            gateway.run_sql(_LOCK)
            differences = compare().list_differences()
            for statement in write_statements(differences):
                gateway.run_sql(statement)
            # Without the privilege for it, GRANT only warns.
            remaining = compare().list_differences()
    except DatabaseError as error:
        if next_step := _NEXT_STEPS.get(find_sqlstate(error) or ""):
            cause = str(error).splitlines()[0]
            raise ConfigurationError(f"The database roles were not applied: {cause}. {next_step}") from error
        raise
    return [each for each in differences if each.statements and each not in remaining]


def _can_add_maintenance(alias: str, prefix: str | None) -> bool:
    comparison = compare_roles(alias, prefix)
    return comparison.maintenance in comparison.catalog.roles or CallerGateway(alias).fetch("can_create_roles")[0][0]


def write_script(differences: list[Difference]) -> str:
    """Return the statements of ``apply_roles`` as a script for psql."""
    statements = write_statements(differences)
    if not statements:
        return "-- Nothing to change.\n"
    return "".join(f"{each};\n" for each in ("begin", _LOCK, *statements, "commit"))


def read_access(alias: str) -> SessionAccess:
    return inspect_access(open_caller_gateway(alias))


def require_worker_login(alias: str, role: str = "worker") -> None:
    """Raise ``ConfigurationError`` if workers and maintenance tasks would not work with this login."""
    require_worker_access(open_caller_gateway(alias), role)
