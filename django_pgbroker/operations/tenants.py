"""Look up a tenant by name."""

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.names import suggest
from django_pgbroker.models import Tenant


def find_tenant(name: str, database: str) -> int:
    """Return a tenant's ID, or raise ``InvalidOption`` with a suggestion of similar names."""
    names = Tenant.objects.using(database)
    found = names.filter(name=name).values_list("pk", flat=True).first()
    if found is None:
        raise InvalidOption(f"Unknown tenant {name!r}. {suggest(name, names.values_list('name', flat=True))}".rstrip())
    return int(found)
