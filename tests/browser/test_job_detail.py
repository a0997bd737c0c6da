"""The job page and its forms in Chromium."""

import json
from decimal import Decimal

import pytest
from playwright.sync_api import expect

from django_pgbroker.models import Job
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = ["declare", "gate", "quick_settings", "run_until_empty", "start"]

pytestmark = pytest.mark.slow


@pytest.fixture
def dead(page, declare, run_until_empty):
    @declare("shop.charge_card", tags=["billing"])
    def charge_card(ctx, order_id: int, total: Decimal, items: list):
        try:
            json.loads("<html>Bad gateway</html>")
        except ValueError as error:
            raise ConnectionError(f"The payment gateway returned {500 + ctx.attempt} for order {order_id}.") from error

    handle = charge_card.using(tags="shop.order:42").enqueue(42, Decimal("19.90"), [f"SKU-{n}" for n in range(30)])
    run_until_empty()
    return handle


def test_the_failure_is_on_the_first_screen_and_attempts_open_by_keyboard(page, theme, dead):
    page.set_viewport_size({"width": 1280, "height": 720})
    page.goto(f"deadletter/{dead.id}/change/")

    for selector in (".pgb-job-summary", ".pgb-job-half pre", ".pgb-job-traceback"):
        expect(page.locator(selector).first).to_be_in_viewport(ratio=0.99)
    first_attempt = page.locator(".pgb-timeline details").last
    expect(first_attempt.locator("pre")).to_be_hidden()
    first_attempt.locator("summary").press("Enter")
    expect(first_attempt.locator("pre")).to_be_visible()

    page.set_viewport_size({"width": 390, "height": 800})
    page.reload()
    assert page.evaluate("document.documentElement.scrollWidth") <= 390


def test_going_back_after_a_clone_opens_the_job_and_repeats_nothing(page, dead):
    page.goto(f"deadletter/{dead.id}/change/")
    page.get_by_role("button", name="Clone").click()
    page.locator("[name=confirmed]").click()
    expect(page.locator(".messagelist a")).to_be_visible()

    page.go_back()

    assert page.url.endswith(f"deadletter/{dead.id}/change/")
    assert Job.objects.count() == 1


def test_a_waiting_and_then_stuck_job_is_explained_without_reloading(page, theme, declare, start, gate):
    @declare("shop.export", queue="exports")
    def export(ctx):
        ctx.logger.info("Asking the <b>bank</b>")
        gate.wait()

    page.goto(f"job/{export.enqueue().id}/change/")
    expect(page.locator(".pgb-job-wait code")).to_have_text("manage.py pgbroker_worker --queues exports")
    start("exports")

    expect(page.locator(".pgb-log")).to_contain_text("Asking the <b>bank</b>")
    page.get_by_role("button", name="Show stack").click()
    expect(page.locator("pre", has_text="gate.wait()")).to_be_visible()
    gate.open()
    expect(page.locator(".pgb-job-summary .pgb-completed")).to_be_visible()
    expect(page.get_by_role("button", name="Show stack")).to_have_count(0)
