"""Helpers that create schedules and submit the schedule form."""

from typing import Any

from django.test import Client

from django_pgbroker.models import Schedule
from django_pgbroker.operations.schedules.actions import create_schedule
from tests.admin.action_urls import SCHEDULE
from tests.admin.pages import list_url

NEW = {**SCHEDULE, "name": "receipts", "tenant": "default", "is_enabled": "on", "reason": "asked for"}
CREATE = "create/"

#: Clears the job fields, for a schedule that starts a run group.
ONLY_GROUP = {"job": ""}

GROUP = """{"jobs": {
    "load": {"job": "shop.send_receipt", "arguments": {"order_id": 1}},
    "mail": {"job": "shop.send_receipt", "arguments": {"order_id": 2}, "depends_on": ["load"]}
}}"""


def send(browser: Client, path: str = CREATE, button: str = "confirmed", **changes: Any) -> Any:
    """Submit the schedule form."""
    given = NEW | changes
    return browser.post(f"{list_url('schedule')}{path}", {**given, button: "1"}, follow=True)


def make(name: str = "receipts", **options: Any) -> Schedule:
    """Create a schedule through the Python API."""
    given = {"job": "shop.send_receipt", "arguments": {"order_id": 7}, "cron": "0 7 * * *", "tz": "Europe/Berlin"}
    return Schedule.objects.get(pk=create_schedule(name, given | options, actor="ada"))


def form_errors(response: Any) -> dict[str, list[str]]:
    """Return the form's errors by field name."""
    return {name: list(errors) for name, errors in response.context["form"].errors.items()}


def text_of(browser: Client, address: str) -> str:
    return browser.get(address).content.decode()


def act(browser: Client, schedule: Schedule, action: str, **given: str) -> str:
    address = f"{list_url('schedule')}{schedule.pk}/{action}/"
    return browser.post(address, {"confirmed": "1", **given}, follow=True).content.decode()
