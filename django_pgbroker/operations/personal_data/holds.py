"""Place, release and list legal holds, which keep a tenant's data from being erased."""

from contextlib import suppress
from dataclasses import replace

from django.db import OperationalError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.domain.personal_data.audit import PLACE_HOLD, RELEASE_HOLD
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.personal_data.request import (
    RequestReader,
    find_tenant_id,
    open_for_all_tenants,
)
from django_pgbroker.runtime.names import create_missing_tenant
from django_pgbroker.store.personal_data.holds import Hold, find_holds, place_hold


def list_holds(alias: str) -> list[Hold]:
    return find_holds(open_for_all_tenants(alias))


def set_hold(alias: str, actor: Actor, tenant: str, *, is_held: bool) -> bool:
    """Place or release a tenant's hold. Return whether that changed anything."""
    if not (actor.reason and actor.reason.strip()):
        raise InvalidOption("A reason is required. Pass --reason, for example with a case number.")
    if _is_only_elsewhere(alias, check_tenant_name(tenant)):
        if not is_held:
            return False
        # The hold must also cover the tenant's first job in this database.
        create_missing_tenant(open_for_all_tenants(alias), tenant)
    [request] = RequestReader([alias], actor, tenant).read()
    gateway, tenant_id = request.gateway, request.tenant_id
    assert tenant_id is not None
    with gateway.all_or_nothing(read_committed=True):
        if is_held:
            is_changed = place_hold(gateway, tenant_id, actor.name, actor.reason)
        else:
            is_changed = bool(gateway.execute("release_legal_hold", {"tenant_id": tenant_id}))
        if is_changed:
            # An entry without a tenant is hidden from the tenant's own staff.
            replace(request, tenant_id=None).audit(PLACE_HOLD if is_held else RELEASE_HOLD)
    return is_changed


def _is_only_elsewhere(alias: str, tenant: str) -> bool:
    databases = get_settings().databases
    if alias in databases and not find_tenant_id(alias, tenant):
        for other in databases:
            # An outage is reported when the command reaches that database.
            with suppress(OperationalError):
                if find_tenant_id(other, tenant):
                    return True
    return False
