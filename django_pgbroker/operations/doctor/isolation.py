"""Check the database roles and row-level security."""

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.plurals import counted
from django_pgbroker.operations.database_roles import compare_roles
from django_pgbroker.operations.doctor.finding import Finding, Level, Subject
from django_pgbroker.store.database_roles import inspect_access


def examine_isolation(context: Subject) -> Finding:
    """Check that ``TENANCY``, the policies and this login agree, and that the roles are as declared."""
    access, tenancy = inspect_access(context.gateway), get_settings().tenancy
    figures = {"tenancy": tenancy, **access._asdict()}
    if problem := access.explain_hidden_rows(tenancy=tenancy):
        return Finding(Level.WARNING if tenancy else Level.ALARM, *problem, figures)
    if tenancy and not access.has_rls:
        summary = "TENANCY is on, but row-level security is not enabled, so tenants are not isolated."
        return Finding(Level.ALARM, summary, "Run `manage.py pgbroker_dbroles apply`.", figures)
    if tenancy and not access.obeys_rls:
        return Finding(
            Level.ALARM,
            f"TENANCY is on, but the role {access.user} bypasses row-level security.",
            "Use a login without SUPERUSER and BYPASSRLS, and run `manage.py pgbroker_dbroles check`.",
            figures,
        )
    if access.prefix is None:
        return Finding(Level.OK, "Tenant isolation and database roles are not in use.", figures=figures)
    if found := compare_roles(context.database).list_differences():
        summary = f"The database roles have {counted(len(found), 'problem')}. {found[0].message}"
        return Finding(Level.WARNING, summary, "Run `manage.py pgbroker_dbroles check`.", figures)
    summary = f"The database roles are correct, and row-level security is {'on' if access.has_rls else 'off'}."
    return Finding(Level.OK, summary, figures=figures)
