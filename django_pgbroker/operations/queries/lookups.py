"""Look up the values that filters are built from: the database's current time, and the ID for a name."""

from datetime import datetime

from django.db.models import Model

from django_pgbroker.domain.errors import InvalidOption, PgbrokerError
from django_pgbroker.domain.names import suggest
from django_pgbroker.models import Tenant
from django_pgbroker.models.clock import Clock


def read_clock(using: str) -> datetime:
    """Return the database's current time."""
    # The ORM needs a table to evaluate an expression, and the default tenant always exists.
    now: datetime = Tenant.objects.using(using).values_list(Clock(), flat=True)[:1].get()
    return now


def find_tenant(name: str, database: str) -> int:
    """Return a tenant's ID, or raise ``InvalidOption`` with a suggestion of similar names."""
    return find_id(Tenant, name, InvalidOption, "tenant", database)


def find_id(model: type[Model], name: str, error: type[PgbrokerError], noun: str, database: str) -> int:
    """Return the ID of the row with this name, or raise ``error`` with a suggestion of similar names."""
    names = model._default_manager.using(database)
    found: int | None = names.filter(name=name).values_list("pk", flat=True).first()
    if found is None:
        raise error(f"Unknown {noun} {name!r}. {suggest(name, names.values_list('name', flat=True))}".rstrip())
    return found
