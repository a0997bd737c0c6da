"""Find a job with the tabs, filters and search box, in each theme and on a phone."""

import pytest
from django.db import connection
from playwright.sync_api import Page, expect

from tests import factories
from tests.browser.test_layout import DESKTOP, PHONE, overflow_width

pytestmark = [pytest.mark.slow, pytest.mark.browser, pytest.mark.django_db(transaction=True)]


def test_filter_and_search_by_keyboard(theme: str, page: Page):
    mail = factories.QueueFactory(name="mail")
    factories.JobFactory(payload__arguments={"order_id": 42})
    factories.JobFactory(queue=mail, payload__arguments={"order_id": 42})
    factories.ArchivedJobFactory(queue=mail)
    dead = factories.ArchivedJobFactory(queue=mail, dead=True, arguments={"order_id": "42"})
    previews = page.locator(".pgb-preview")

    page.goto("job/")
    page.locator(".pgb-job-filters summary").first.press("Enter")
    page.locator(".pgb-job-filters").get_by_role("link", name="mail", exact=True).press("Enter")
    expect(previews).to_have_count(1)
    page.locator(".pgb-tab-completed").press("Enter")
    expect(previews).to_have_text(["order_id=7"])

    page.locator("#searchbar").fill("order_id=42")
    page.keyboard.press("Enter")
    expect(previews).to_have_text(['order_id="42"', "order_id=42"])
    page.locator(".pgb-search-period a").press("Enter")
    page.wait_for_url("**since=all")
    page.locator(".pgb-tab-dead").press("Enter")
    expect(previews).to_have_count(1)
    page.locator(".field-number a").press("Enter")
    page.wait_for_url(f"**/deadletter/{dead.pk}/change/**")


def test_long_values_fit_the_screen(theme: str, page: Page):
    with connection.cursor() as cursor:
        cursor.execute("select setval(pg_get_serial_sequence('pgbroker.job', 'id'), 11000000)")
    kind = factories.JobTypeFactory(name="example_project.reports.tasks.build_monthly_report")
    arguments = {f"argument_{number}": "x" * 200 for number in range(20)}
    job = factories.JobProgressFactory(job__job_type=kind, job__payload__arguments=arguments).job
    factories.ExecutionFactory(job_id=job.pk, failed=True, error_message="y" * 500, finished_at=job.leased_at)
    factories.ArchivedJobFactory(job_type=kind, dead=True, arguments=arguments, error_message="y" * 500)

    for size in (DESKTOP, PHONE):
        page.set_viewport_size(size)
        for url in ("job/", "job/?q=report", "deadletter/"):
            page.goto(url)
            page.locator(".pgb-job-filters summary").last.click()
            assert overflow_width(page, "html") == 0, (size, url)
            assert overflow_width(page, ":has(> #result_list)") == 0, (size, url)
