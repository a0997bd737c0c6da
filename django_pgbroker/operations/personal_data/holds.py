"""Place, release and list legal holds."""

from dataclasses import replace

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.personal_data.audit import PLACE_HOLD, RELEASE_HOLD
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.personal_data.request import open_for_all_tenants, read_request
from django_pgbroker.store.personal_data.holds import Hold, find_holds, place_hold, release_hold


def list_holds(alias: str) -> list[Hold]:
    return find_holds(open_for_all_tenants(alias))


def set_hold(alias: str, actor: Actor, tenant: str, *, is_held: bool) -> bool:
    """Place or release a tenant's hold. Return whether that changed anything."""
    if not (actor.reason and actor.reason.strip()):
        raise InvalidOption("A reason is required. Pass --reason, for example with a case number.")
    request = read_request(alias, actor, tenant)
    gateway, tenant_id = request.gateway, request.tenant_id
    assert tenant_id is not None
    with gateway.all_or_nothing(read_committed=True):
        if is_held:
            is_changed = place_hold(gateway, tenant_id, actor.name, actor.reason)
        else:
            is_changed = release_hold(gateway, tenant_id)
        if is_changed:
            # An entry without a tenant is hidden from the tenant's own staff.
            replace(request, tenant_id=None).audit(PLACE_HOLD if is_held else RELEASE_HOLD)
    return is_changed
