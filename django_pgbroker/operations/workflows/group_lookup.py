"""Find a run group by its ID, its name or ``#id``."""

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import GroupNotFound, InvalidOption, show_value
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.domain.validation import MAX_TEXT_LENGTH, parse_id, read_text
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.queries import FoundGroup, find_run_groups


def resolve_group(gateway: CallerGateway, reference: int | str, tenant: str | None = None) -> FoundGroup:
    """Return the run group that ``reference`` identifies.

    Args:
        reference: An ID or a name. Digits are an ID if no group has that name, and ``#7`` is always an ID.
        tenant: Required if several tenants have a run group with this name.

    Raises:
        InvalidOption: The name is invalid or ambiguous.
        GroupNotFound: The run group does not exist.
    """
    if isinstance(reference, bool) or not isinstance(reference, int | str):
        raise InvalidOption(f"Expected a run group ID or name, got {show_value(reference)}.")
    # Any short string is looked up, and may raise GroupNotFound.
    if tenant and not (issubclass(type(tenant), str) and len(tenant) <= MAX_TEXT_LENGTH):
        tenant = check_tenant_name(tenant)
    number = parse_id(reference)
    found: list[FoundGroup] = []
    if isinstance(reference, str) and not (reference.startswith("#") and number):
        found = find_run_groups(gateway, name=read_text("The run group name", reference), tenant=tenant)
    if not found and number:
        found = find_run_groups(gateway, group_id=number, tenant=tenant)
    if not found:
        of_tenant = f" of tenant {tenant!r}" if tenant else ""
        shown = f"#{show_value(reference)}" if isinstance(reference, int) else repr(reference)
        raise GroupNotFound(
            f"Run group {shown}{of_tenant} does not exist in database {gateway.alias!r}. It was never committed or has "
            "been deleted by retention. Run 'manage.py pgbroker_groups list' to see all run groups."
        )
    if len(found) > 1:
        owners = ", ".join(f"#{each.id} of {each.tenant!r}" for each in found)
        raise InvalidOption(
            f"Several tenants have a run group named {reference!r} ({owners}). Specify the tenant or use '#ID'."
        )
    return found[0]


def find_groups_by_number(term: str, using: str | None = None) -> list[int]:
    """Return the IDs of the groups that have ``term`` as their ID or name. ``term`` is digits, or ``#`` and digits."""
    gateway = open_caller_gateway(using or current_database())
    return [found.id for found in find_run_groups(gateway, group_id=int(term.removeprefix("#")), name=term)]
