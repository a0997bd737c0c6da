"""View permissions for the admin pages, and that Django's add, change and delete views are disabled."""

from collections.abc import Callable

import pytest
from django.apps import apps
from django.test import Client
from django.urls import reverse

from tests.admin.pages import MODELS, list_url, make_row, url_of

pytestmark = pytest.mark.django_db


def rows_of(model: str) -> list[dict[str, object]]:
    """Return a snapshot of all rows of ``model``."""
    return list(apps.get_model("django_pgbroker", model).objects.order_by("pk").values())


@pytest.mark.parametrize("model", MODELS)
def test_anonymous_users_are_redirected_to_login(client: Client, model: str):
    address = url_of(model, make_row(model))

    for url in (list_url(model), address):
        response = client.get(url)
        assert response.status_code == 302
        assert response.url.startswith(reverse("admin:login"))


@pytest.mark.parametrize("model", MODELS)
def test_staff_without_view_permission_get_403(staff_with: Callable[..., Client], model: str):
    other = "view_worker" if model != "worker" else "view_queue"
    browser = staff_with(other)
    address = url_of(model, make_row(model))

    assert browser.get(list_url(model)).status_code == 403
    assert browser.get(address).status_code == 403


@pytest.mark.parametrize("model", MODELS)
def test_view_permission_grants_list_and_detail_pages(staff_with: Callable[..., Client], model: str):
    browser = staff_with(f"view_{model}")
    address = url_of(model, make_row(model))

    listing = browser.get(list_url(model))

    assert listing.status_code == 200
    assert f'href="{address}' in listing.content.decode() or address.split("/")[-3] in listing.content.decode()
    assert browser.get(address).status_code == 200


@pytest.mark.slow
@pytest.mark.parametrize("model", MODELS)
def test_model_permissions_do_not_allow_direct_writes(staff_with: Callable[..., Client], model: str):
    browser = staff_with(*[f"{action}_{model}" for action in ("view", "add", "change", "delete")])
    assert_writes_are_refused(browser, model)


@pytest.mark.parametrize("model", MODELS)
def test_superuser_cannot_write_directly(operator: Client, model: str):
    assert_writes_are_refused(operator, model)


def assert_writes_are_refused(browser: Client, model: str) -> None:
    row = make_row(model)
    address = url_of(model, row)
    before = rows_of(model)
    forged = {"state": "10", "lease_token": "0", "attempt": "-1", "name": "x", "paused_at": "", "queue": "99"}

    assert browser.post(address, forged).status_code == 403
    assert browser.get(reverse(f"admin:django_pgbroker_{model}_add")).status_code == 403
    assert browser.post(reverse(f"admin:django_pgbroker_{model}_add"), forged).status_code == 403
    delete = address.replace("/change/", "/delete/")
    # For schedules, Django's delete URL is the URL of the delete action, which asks for confirmation.
    is_action = model == "schedule"
    assert browser.get(delete).status_code == (405 if is_action else 403)
    assert browser.post(delete, {"post": "yes"}).status_code in ({200, 403} if is_action else {403})
    bulk = {"action": "delete_selected", "_selected_action": [row.pk], "index": "0", "post": "yes"}
    assert browser.post(list_url(model), bulk).status_code in {200, 302, 403}

    assert rows_of(model) == before
    assert before, "the comparison saw a row"


def test_detail_page_has_no_edit_controls(operator: Client):
    job = make_row("job")

    page = operator.get(url_of("job", job)).content.decode()

    for control in ("_save", "_continue", "deletelink", "addlink", "<select", "<textarea"):
        assert control not in page.partition('id="content-main"')[2]


def test_job_page_hides_executions_without_view_permission(staff_with: Callable[..., Client]):
    execution = make_row("execution")
    job = make_row("archivedjob")
    type(execution).objects.filter(pk=execution.pk).update(job_id=job.pk)
    address = url_of("archivedjob", job)

    without = staff_with("view_archivedjob").get(address).content.decode()
    with_them = staff_with("view_archivedjob", "view_execution").get(address).content.decode()

    assert "no such order" not in without
    assert "no such order" in with_them
