"""Find a tenant by the name that a filter gives. For lists."""

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.names import suggest
from django_pgbroker.models import Tenant


def find_tenant(name: str, database: str) -> int:
    """The id of the tenant of this name.

    Raises:
        InvalidOption: there is none; the message names similar ones.
        django.db.DatabaseError: as the server answered.
    """
    names = Tenant.objects.using(database)
    found = names.filter(name=name).values_list("pk", flat=True).first()
    if found is None:
        raise InvalidOption(f"Unknown tenant {name!r}. {suggest(name, names.values_list('name', flat=True))}".rstrip())
    return int(found)
