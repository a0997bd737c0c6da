"""The dashboard in Chromium. The page's clock is controlled, so no test waits for a refresh."""

import re

import pytest
from django.contrib.sessions.models import Session
from playwright.sync_api import expect

from django_pgbroker.models import Queue
from tests import factories
from tests.admin.test_dashboard import count_attempts, make_problems
from tests.retention.growth import repeat_history

pytestmark = [pytest.mark.slow, pytest.mark.browser, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def dashboard(theme, page):
    make_problems()
    count_attempts(factories.QueueFactory(name="mail"), 10)
    count_attempts(factories.QueueFactory(), 500, minutes_ago=200)
    page.clock.install()
    page.goto("./")
    return page


def test_a_refresh_keeps_focus_scroll_position_and_typed_text(dashboard):
    dashboard.set_viewport_size({"width": 1280, "height": 400})
    search = dashboard.locator(".pgb-dashboard [name=q]")
    search.fill("order_id=4")
    button = dashboard.get_by_role("button", name="Pause mail")
    button.focus()
    button.evaluate("each => each.scrollIntoView()")
    top = button.bounding_box()["y"]

    factories.JobFactory(queue__name="added")
    factories.JobFactory.create_batch(3, queue__name="mail")
    dashboard.clock.fast_forward(5000)

    expect(dashboard.locator("tr[data-key=mail] [data-label=Pending]")).to_have_text("3")
    expect(dashboard.locator("#pgb-problems")).to_contain_text("added")
    expect(button).to_be_focused()
    expect(search).to_have_value("order_id=4")
    assert button.bounding_box()["y"] == pytest.approx(top, abs=2)


def test_choose_a_range_and_pause_a_queue_by_keyboard(dashboard):
    total = dashboard.locator("#pgb-chart-throughput .pgb-totals a")
    dashboard.locator("button[value='6h']").press("Enter")
    expect(total).to_have_text("510")
    expect(dashboard.locator("#pgb-chart-throughput .bar title")).to_have_count(2)
    dashboard.locator("#pgb-range select").select_option(label="default")
    expect(total).to_have_text("500")

    dashboard.get_by_role("button", name="Pause mail").press("Enter")
    dashboard.locator("[name=reason]").fill("deploy")
    dashboard.locator("[name=confirmed]").press("Enter")

    expect(dashboard.get_by_role("button", name="Resume mail")).to_be_visible()
    expect(dashboard).to_have_url(re.compile(r"/django_pgbroker/\?since=6h"))
    expect(total).to_have_text("500")
    assert Queue.objects.get(name="mail").is_paused


def test_an_expired_session_is_reported(dashboard):
    expect(dashboard.locator("#pgb-refresh-failed")).to_be_hidden()
    Session.objects.all().delete()
    dashboard.clock.fast_forward(5000)
    expect(dashboard.locator("#pgb-refresh-failed")).to_be_visible()


def test_the_dashboard_fits_a_desktop_and_a_phone(dashboard):
    make_problems("x" * 80)
    for width in (1280, 390):
        dashboard.set_viewport_size({"width": width, "height": 844})
        dashboard.reload()
        for selector in ("html", "#pgb-queues .pgb-card"):
            assert dashboard.locator(selector).evaluate("each => each.scrollWidth - each.clientWidth") == 0


def test_the_history_forecast_loads_after_the_page(dashboard):
    factories.ArchivedJobFactory(job_type__name="shop.frequent")
    repeat_history()
    dashboard.reload()
    expect(dashboard.locator("#pgb-forecast")).to_contain_text("shop.frequent")
