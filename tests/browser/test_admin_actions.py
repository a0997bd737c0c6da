"""Admin actions in a real browser under a strict content security policy."""

import re
from typing import Any

import pytest
from playwright.sync_api import Locator, Page, expect

from django_pgbroker import job
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobPayload, Queue, Schedule
from django_pgbroker.registry import registry
from tests import factories
from tests.messages import mentions

pytestmark = [pytest.mark.slow, pytest.mark.browser, pytest.mark.django_db(transaction=True)]

HOSTILE = '"><svg/onload=alert(1)><img src=x onerror=alert(1)>'


def press(page: Page, action: str) -> None:
    page.locator(f".pgb-tools form[action*='/{action}/'] button").click()


def confirm(page: Page) -> None:
    page.locator(".pgb-answer .pgb-main").click()


def field(page: Page, name: str) -> Locator:
    """The form field with this name, which must have a label."""
    return page.get_by_label(re.compile(".")).and_(page.locator(f"[name='{name}']"))


def expect_message(page: Page, value: object) -> None:
    expect(page.locator(".messagelist .success")).to_contain_text(re.compile(rf"\b{value}\b"))


def test_a_queue_is_paused_with_a_reason_and_resumed(page: Page):
    queue = factories.QueueFactory(name="mail")
    page.goto("queue/")
    page.get_by_role("link", name="mail").click()
    press(page, "pause")
    field(page, "reason").fill("the bank is down")
    confirm(page)
    expect_message(page, "mail")

    queue.refresh_from_db()
    assert (queue.paused_by, queue.pause_reason) == ("root", "the bank is down")
    page.go_back()  # To the page that had the button, without asking to resubmit a form.
    expect(page).to_have_url(re.compile(rf"/queue/{queue.pk}/change/$"))
    page.reload()
    press(page, "resume")
    confirm(page)
    expect(page.locator("form[action*='/pause/']")).to_be_visible()
    expect(page.locator("form[action*='/resume/']")).to_have_count(0)
    expect_message(page, "mail")
    assert not Queue.objects.get(pk=queue.pk).is_paused
    assert [entry.action for entry in AuditEntry.objects.order_by("id")] == ["queue.pause", "queue.resume"]


def test_a_dead_letter_is_redriven(page: Page):
    two = factories.ArchivedJobFactory(dead=True)
    page.goto(f"deadletter/{two.pk}/change/")
    press(page, "redrive")
    page.locator(".pgb-ask").get_by_role("checkbox", name="one more attempt").check()
    confirm(page)
    expect_message(page, two.pk)

    assert not ArchivedJob.objects.exists()
    jobs = {each.pk: each for each in Job.objects.all()}
    assert {each.state for each in jobs.values()} == {JobState.PENDING}
    assert jobs[two.pk].max_attempts - jobs[two.pk].attempt == 1


def test_cancel_requires_a_reason(page: Page):
    waiting = factories.JobFactory()
    page.goto(f"job/{waiting.pk}/change/")
    press(page, "cancel")
    confirm(page)
    expect(page.get_by_role("alert")).to_have_text("This field is required.")
    assert Job.objects.exists()
    field(page, "reason").fill("ordered twice")
    confirm(page)
    expect_message(page, waiting.pk)

    assert mentions(ArchivedJob.objects.get().reason, "root", "ordered twice")


def test_leaving_the_confirmation_page_changes_nothing(page: Page):
    waiting = factories.JobFactory()
    page.goto(f"job/{waiting.pk}/change/")
    press(page, "cancel")
    page.locator(".pgb-answer").get_by_role("link").click()
    expect(page.locator(".pgb-tools")).to_be_visible()
    assert Job.objects.exists()
    assert not AuditEntry.objects.exists()


def test_selected_dead_letters_are_discarded(page: Page):
    dead = factories.ArchivedJobFactory.create_batch(3, dead=True)
    page.goto("deadletter/")
    for each in dead[:2]:
        page.locator(f"input[name=_selected_action][value='{each.pk}']").check()
    page.locator("select[name=action]").select_option("discard")
    page.locator("button[name=index]").click()
    expect(page.locator("#content h1")).to_contain_text(re.compile(r"\b2\b.*default"))
    field(page, "reason").fill("obsolete")
    confirm(page)
    expect_message(page, 2)

    assert [each.pk for each in ArchivedJob.objects.filter(state=JobState.DEAD)] == [dead[2].pk]


def test_all_jobs_matching_a_filter_are_moved(page: Page):
    factories.QueueFactory(name="slow")
    mail = factories.QueueFactory(name="mail")
    factories.JobFactory.create_batch(3, queue=mail)
    factories.JobFactory(queue=factories.QueueFactory(name="other"))
    page.goto(f"job/?queue={mail.pk}")
    page.locator(".pgb-menu summary").click()
    press(page, "move")
    expect(page.locator("#content h1")).to_contain_text(re.compile(r"\b3\b.*mail"))
    field(page, "queue").select_option("slow")
    confirm(page)
    expect_message(page, 3)

    assert Job.objects.filter(queue__name="slow").count() == 3


@pytest.fixture
def receipts() -> Any:
    @job("shop.print_receipt")
    def print_receipt(order_id: int, express: bool, copies: list[int], note: str | None = None) -> None: ...

    yield
    registry.forget("shop.print_receipt")


@pytest.mark.usefixtures("receipts")
def test_enqueue_form_shows_errors_and_then_enqueues(page: Page):
    page.goto("job/")
    press(page, "enqueue")
    field(page, "job_type").select_option("shop.print_receipt")
    confirm(page)
    page.get_by_label("order_id").fill("7")
    page.get_by_label("express").check()
    page.get_by_label("copies").fill("one")
    confirm(page)
    expect(page.get_by_role("alert")).to_contain_text("JSON")
    page.get_by_label("copies").fill("[1, 2]")
    field(page, "priority").fill("5")
    confirm(page)
    expect_message(page, r"\d+")

    stored = Job.objects.select_related("payload").get()
    assert stored.priority == 5
    assert JobPayload.objects.get().arguments == {"order_id": 7, "express": True, "copies": [1, 2]}


@pytest.mark.usefixtures("receipts")
def test_schedule_is_previewed_and_then_created(page: Page):
    page.goto("schedule/")
    press(page, "create")
    field(page, "name").fill("receipts")
    field(page, "job").select_option("shop.print_receipt")
    page.get_by_role("button", name="Show its arguments").click()
    field(page, "argument.order_id").fill("7")
    field(page, "argument.copies").fill("[1]")
    field(page, "tz").fill("Europe/Berlin")
    expect(field(page, "cron")).to_be_hidden()
    page.get_by_label("On a cron expression").check()
    expect(field(page, "time")).to_be_hidden()
    field(page, "cron").fill("61 2 * * *")
    page.get_by_role("button", name="Preview").click()
    expect(page.locator("p.pgb-error", has_text="61")).to_be_visible()
    page.get_by_label("On days of the week").check()
    page.get_by_label("Sunday").check()
    field(page, "time").fill("02:30")
    page.locator("details:has([name=expires]) summary").click()
    field(page, "expires").fill("2 h")
    field(page, "expires").press("Enter")  # Enter previews, so nothing is saved by accident.
    expect(page.locator("#preview")).to_contain_text("02:30")
    expect(page.locator("#preview")).to_be_in_viewport()
    assert not Schedule.objects.exists()
    confirm(page)
    expect_message(page, "receipts")

    stored = Schedule.objects.get().definition
    assert (stored["cron"], stored["expires"], stored["arguments"]["order_id"]) == ("30 2 * * sun", 7_200, 7)


@pytest.mark.usefixtures("receipts")
def test_stored_markup_is_displayed_as_text(page: Page):
    dead = factories.ArchivedJobFactory(
        dead=True, job_type=factories.JobTypeFactory(name="shop.print_receipt"), error_message=HOSTILE,
        arguments={"order_id": 7, "express": True, "copies": [], "note": HOSTILE},
    )  # fmt: skip
    page.goto(f"deadletter/{dead.pk}/change/")
    press(page, "discard")
    field(page, "reason").fill(HOSTILE)
    confirm(page)
    expect_message(page, dead.pk)
    page.goto(f"archivedjob/{dead.pk}/change/")
    expect(page.locator("#content-main")).to_contain_text(HOSTILE)
    press(page, "clone")
    expect(page.get_by_label("note")).to_have_value(HOSTILE)
    page.goto("auditentry/")
    expect(page.locator("#result_list")).to_contain_text(HOSTILE)
