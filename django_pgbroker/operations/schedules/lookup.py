"""Find a schedule by its ID, its name or ``#id``."""

from contextlib import suppress

from django_pgbroker.conf import current_database, get_settings, selected_database
from django_pgbroker.domain.errors import InvalidOption, ScheduleNotFound, show_value
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.domain.validation import parse_id, read_text
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.schedules.definitions import FoundSchedule, find_schedules
from django_pgbroker.tenancy import current_tenant


def alias_for_schedule(reference: int | str, tenant: str | None, using: str | None) -> str:
    """Return the database that has a schedule with this name or ID, unless the caller or the admin chose one."""
    settings = get_settings()
    if using or selected_database.get() or not settings.has_several_databases:
        return using or current_database()
    aliases = []
    for alias in settings.databases:
        with suppress(ScheduleNotFound):
            if resolve_schedule(open_caller_gateway(alias), reference, tenant).removed_at is None:
                aliases.append(alias)
    if len(aliases) > 1:
        raise InvalidOption(
            f"Schedule {show_value(reference)} exists in the databases {', '.join(aliases)}. Pass using= or --database."
        )
    return aliases[0] if aliases else current_database()


def resolve_schedule(gateway: CallerGateway, reference: int | str, tenant: str | None = None) -> FoundSchedule:
    """Return the schedule that ``reference`` identifies.

    Args:
        reference: An ID or a name. Digits are an ID if no schedule has that name, and ``#7`` is always an ID.
        tenant: Required if several tenants have a schedule with this name.

    Raises:
        InvalidOption: The name is invalid or ambiguous.
        InvalidName: The tenant name is invalid.
        ScheduleNotFound: The schedule does not exist.
    """
    if isinstance(reference, bool) or not isinstance(reference, int | str):
        raise InvalidOption(f"Expected a schedule ID or name, got {show_value(reference)}.")
    tenant = current_tenant() if tenant is None else check_tenant_name(tenant)
    number = parse_id(reference)
    found: list[FoundSchedule] = []
    if isinstance(reference, str) and not (reference.startswith("#") and number):
        found = find_schedules(gateway, name=read_text("schedule", reference), tenant=tenant)
    if not found and number:
        found = find_schedules(gateway, schedule_id=number, tenant=tenant)
    if not found:
        of_tenant = f" of tenant {tenant!r}" if tenant is not None else ""
        shown = f"#{show_value(reference)}" if isinstance(reference, int) else repr(reference)
        raise ScheduleNotFound(
            f"Schedule {shown}{of_tenant} does not exist in database {gateway.alias!r}. Run 'manage.py "
            "pgbroker_schedules list' to see all schedules."
        )
    if len(found) > 1:
        owners = ", ".join(f"#{each.id} of {each.tenant!r}" for each in found)
        raise InvalidOption(
            f"Several tenants have a schedule named {reference!r} ({owners}). Specify the tenant or use '#ID'."
        )
    return found[0]
