"""Permission checks for every action URL and bulk action in the admin, for each kind of user (B082)."""

from collections.abc import Callable
from typing import Any

import pytest
from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission
from django.test import Client
from django.urls import reverse

from django_pgbroker import job
from django_pgbroker.domain.actions import ACTIONS, REENCRYPT_JOB, REVEAL_JOB, SYNC_SCHEDULE
from django_pgbroker.models import AuditEntry
from django_pgbroker.registry import registry
from tests.admin.action_urls import ACTION_URLS, APP, BULK_ACTION_URLS, VALUES, ActionURL, snapshot_rows
from tests.admin.pages import list_url

pytestmark = [pytest.mark.slow, pytest.mark.django_db]

each_address = pytest.mark.parametrize("address", ACTION_URLS, ids=str)
each_action = pytest.mark.parametrize("address", BULK_ACTION_URLS, ids=str)


@pytest.fixture
def receipts(receipts, address):
    """Only a job with sensitive arguments can be revealed."""
    if address.action is REVEAL_JOB:
        declared = registry.get("shop.send_receipt")
        registry.forget(declared.name)
        job(declared.name, sensitive=["order_id"])(declared.handler)


def confirmation_data(address: ActionURL) -> dict[str, Any]:
    """Return the POST data that confirms the action."""
    return {"confirmed": "1", "reason": "a good one", **VALUES.get(address.action.name, {})}


def filter_for(address: ActionURL, row: Any) -> str:
    """Return a query string that filters the list to this row."""
    return f"?queue={row.queue_id}" if not address.is_for_row and hasattr(row, "queue_id") else ""


def bulk_action_data(address: ActionURL, row: Any) -> dict[str, Any]:
    """Return the POST data that confirms the action for a selected row."""
    name = address.action.name.partition(".")[2]
    return {"action": name, "index": "0", "_selected_action": [row.pk], **confirmation_data(address)}


def test_every_action_has_an_admin_url():
    assert {address.action for address in ACTION_URLS} == set(ACTIONS) - {SYNC_SCHEDULE, REENCRYPT_JOB}


@each_address
def test_only_a_post_by_staff_with_a_csrf_token_changes_anything(operator: Client, address: ActionURL):
    row = address.make_row()
    before = snapshot_rows()
    response = operator.get(address.of(row), confirmation_data(address))
    assert response.status_code == 405
    page = f"{list_url(address.model)}{row.pk}/change/" if address.is_for_row else list_url(address.model)
    assert f'href="{page}"' in response.content.decode().partition('id="content-main"')[2]

    without_token = Client(enforce_csrf_checks=True)
    without_token.cookies = operator.cookies
    assert without_token.post(address.of(row), confirmation_data(address)).status_code == 403

    anonymous, customer = Client(), Client()
    user = get_user_model().objects.create_user("customer")
    user.user_permissions.set(Permission.objects.filter(content_type__app_label=APP))
    customer.force_login(user)
    for browser in (anonymous, customer):
        response = browser.post(address.of(row), confirmation_data(address))
        assert response.status_code == 302
        assert response.url.startswith(reverse("admin:login"))
    assert snapshot_rows() == before


@each_address
def test_other_permissions_do_not_allow_the_action(staff_with: Callable[..., Client], address: ActionURL):
    row = address.make_row()
    others = {action.permission for action in ACTIONS} - {address.action.permission}
    browser = staff_with(f"view_{address.model}", *others)
    before = snapshot_rows()
    for sent in (confirmation_data(address), {}):
        assert browser.post(address.of(row), sent).status_code == 403
    without_view_permission = staff_with(address.action.permission)
    assert without_view_permission.post(address.of(row), confirmation_data(address)).status_code == 403
    assert snapshot_rows() == before

    if address.is_for_row:
        type(row).objects.filter(pk=row.pk).delete()
        assert browser.post(address.of(row)).status_code == 403, "the response does not reveal that the row is gone"


@each_address
@pytest.mark.usefixtures("receipts")
def test_view_and_action_permissions_suffice_and_the_user_is_audited(
    staff_with: Callable[..., Client], address: ActionURL
):
    row = address.make_row()
    permissions = (f"view_{address.model}", address.action.permission)
    browser = staff_with(*permissions)

    response = browser.post(f"{address.of(row)}{filter_for(address, row)}", confirmation_data(address))

    assert response.status_code == (200 if address.action is REVEAL_JOB else 302), response.context["form"].errors
    entry = AuditEntry.objects.order_by("-pk").first()
    assert entry is not None
    assert (entry.action, entry.source, entry.reason) == (address.action.name, "ui", "a good one")
    assert entry.actor == f"staff-{'-'.join(permissions)}"


@each_address
@pytest.mark.usefixtures("receipts")
def test_button_is_shown_only_with_permission(staff_with: Callable[..., Client], address: ActionURL):
    row = address.make_row()
    page = f"{list_url(address.model)}{row.pk}/change/" if address.is_for_row else list_url(address.model)
    target = f'action="{address.of(row)}'

    allowed = (
        staff_with(f"view_{address.model}", address.action.permission)
        .get(page + filter_for(address, row))
        .content.decode()
    )
    other = staff_with(f"view_{address.model}").get(page + filter_for(address, row)).content.decode()

    assert target in allowed
    assert target not in other


@each_action
def test_bulk_action_by_view_only_staff_changes_nothing(staff_with: Callable[..., Client], address: ActionURL):
    row = address.make_row()
    browser = staff_with(f"view_{address.model}")
    before = snapshot_rows()
    for sent in (bulk_action_data(address, row), bulk_action_data(address, row) | {"select_across": "1"}):
        browser.post(list_url(address.model), sent)
    assert snapshot_rows() == before
    assert "action-select" not in browser.get(list_url(address.model)).content.decode()


@each_action
def test_bulk_action_succeeds_with_its_permission(staff_with: Callable[..., Client], address: ActionURL):
    row = address.make_row()
    browser = staff_with(f"view_{address.model}", address.action.permission)

    response = browser.post(list_url(address.model), bulk_action_data(address, row))

    assert response.status_code == 302
    assert AuditEntry.objects.filter(action=address.action.name, target__jobs=[row.pk]).count() == 1


@each_action
def test_forged_select_across_is_ignored(operator: Client, address: ActionURL):
    row, other = address.make_row(), address.make_row()
    sent = bulk_action_data(address, row) | {"select_across": "1"}

    operator.post(list_url(address.model), sent)

    [entry] = AuditEntry.objects.all()
    assert entry.target["jobs"] == [row.pk]
    assert other.pk != row.pk
