"""Admin pages fit desktop and phone viewports."""

from itertools import combinations, pairwise, starmap
from random import Random

import pytest
from playwright.sync_api import Page, expect

from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy
from tests import factories
from tests.admin.pages import MODELS, make_row, url_of

pytestmark = [pytest.mark.slow, pytest.mark.browser, pytest.mark.django_db(transaction=True)]

DESKTOP, PHONE = {"width": 1280, "height": 900}, {"width": 390, "height": 844}


def overflow_width(page: Page, selector: str) -> int:
    """Return the element's horizontal overflow in pixels."""
    return int(page.locator(selector).first.evaluate("each => each.scrollWidth - each.clientWidth"))


def make_jobs() -> None:
    kind = factories.JobTypeFactory(name="example_project.reports.tasks.build_monthly_report")
    worker_id, now = factories.WorkerFactory().pk, factories.timezone.now()
    factories.JobFactory.create_batch(3, job_type=kind, running=True, worker_id=worker_id, started_at=now)
    factories.ArchivedJobFactory.create_batch(
        3, job_type=kind, dead=True, error_class="shop.errors.PaymentRefused",
        error_message="The bank refused the payment of order 7001 for the third time today",
    )  # fmt: skip
    message = "The bank refused the payment of order 7001 for the third time today"
    factories.ErrorGroupFactory(message=message, dead_count=1_234, muted_at=factories.timezone.now(), note="known")
    factories.RunGroupFactory(
        name="monthly reports of all subsidiaries 2026-11-30T07:00", member_count=12_345, completed_count=9_876,
        failed_count=1_234, completion_policy=CompletionPolicy.SHARE, threshold=0.875, root_cause_id=4_711,
        unsealed=True, seal_by=factories.timezone.now(),
    )  # fmt: skip
    options = {"job": kind.name, "cron": "30 2 1,15,L * *", "tz": "America/New_York"}
    schedule = factories.ScheduleFactory(
        name="monthly report of all subsidiaries", definition=read_schedule(options).as_json(), owner="example_project"
    )
    factories.ScheduleRunFactory(schedule=schedule, job_id=2_000_000_000)
    factories.LimitFactory(name=f"{kind.name}:{{account_id}}", kind=2, maximum=1_000, per_seconds=60, burst=100)


def test_lists_fit_a_desktop_with_all_columns(page: Page):
    make_jobs()
    page.set_viewport_size(DESKTOP)
    for model in (
        "job",
        "archivedjob",
        "deadletter",
        "errorgroup",
        "rungroup",
        "schedule",
        "schedulerun",
        "limit",
        "worker",
    ):
        page.goto(f"{model}/")
        expect(page.locator("#result_list")).to_be_visible()
        assert overflow_width(page, ".results") == 0, model


def test_deep_dependency_graph_fits_a_phone(page: Page):
    group = factories.RunGroupFactory(member_count=30)
    kind = factories.JobTypeFactory(name="example_project.reports.tasks.build_monthly_report")
    jobs = [factories.JobFactory(run_group=group, job_type=kind) for _ in range(30)]
    for parent, child in pairwise(jobs):
        factories.JobDependencyFactory(job_id=child.pk, depends_on_job_id=parent.pk)
    factories.JobDependencyFactory(job_id=jobs[9].pk, depends_on_job_id=jobs[1].pk)
    page.set_viewport_size(PHONE)
    page.goto(f"rungroup/{group.pk}/change/")
    expect(page.locator(".pgb-graph").first).to_be_visible()
    assert overflow_width(page, "html") == 0
    assert overflow_width(page, ".pgb-drawing") == 0


def test_arrows_avoid_nodes_and_the_keyboard_reaches_every_node(page: Page, theme: str):
    group, choose = factories.RunGroupFactory(member_count=16), Random(1)
    jobs = [factories.JobFactory(run_group=group, job_type__name=f"step{number}") for number in range(16)]
    for job in jobs[::3]:
        factories.JobNameFactory(job_id=job.pk, run_group=group, name=f"taller {job.pk}")
    for parent, child in choose.sample(list(combinations(jobs, 2)), 30):
        factories.JobDependencyFactory(job_id=child.pk, depends_on_job_id=parent.pk)
    page.goto(f"rungroup/{group.pk}/change/")
    expect(page.locator(".pgb-graph")).to_be_visible()
    crossings = page.locator(".pgb-arrow").evaluate_all("""arrows => arrows.map(arrow => {
        const boxes = [...document.querySelectorAll(".pgb-node rect")].map(rect => rect.getBoundingClientRect());
        for (let length = 3; length < arrow.getTotalLength(); length += 3) {
            const {x, y} = arrow.getPointAtLength(length).matrixTransform(arrow.getScreenCTM());
            if (boxes.some(box => x > box.left && x < box.right && y > box.top && y < box.bottom)) return true;
        }
        return false;
    })""")
    assert crossings == [False] * 30
    page.locator(".pgb-drawing").focus()
    for node in page.locator(".pgb-node a").all():
        page.keyboard.press("Tab")
        expect(node).to_be_focused()
    page.keyboard.press("Enter")
    page.wait_for_url("**/job/*/change/")


def test_schedule_page_with_calendar_fits_a_phone(page: Page):
    schedule = factories.ScheduleFactory(name="n" * 150)
    factories.ScheduleRunFactory(schedule=schedule)
    page.set_viewport_size(PHONE)
    page.goto(f"schedule/{schedule.pk}/change/")
    expect(page.locator(".pgb-strip")).to_be_visible()
    assert overflow_width(page, "html") == 0
    assert overflow_width(page, ".pgb-drawing") == 0


def test_confirmation_page_with_a_long_name_fits_a_phone(page: Page):
    queue = factories.JobFactory(queue__name="q" * 100).queue
    page.set_viewport_size(PHONE)
    page.goto(f"queue/{queue.pk}/change/")
    page.locator("form[action*='/purge/'] button").click()
    page.wait_for_url("**/purge/**")
    expect(page.locator("#content h1")).to_contain_text(queue.name)
    assert overflow_width(page, "html") == 0
    assert page.locator(".pgb-main").bounding_box()["height"] >= 44  # type: ignore[index]


def test_column_headings_align_with_their_cells(page: Page):
    make_jobs()
    page.set_viewport_size(DESKTOP)
    page.goto("job/")
    starts = page.evaluate("""() => ["thead th.column-queue .text > *", "tbody td.field-queue"].map(selector => {
        const range = document.createRange();
        range.selectNodeContents(document.querySelector("#result_list " + selector));
        return range.getBoundingClientRect().left;
    })""")
    assert abs(starts[0] - starts[1]) < 1


BROKEN_WORDS = """() => {
    const broken = [], range = document.createRange();
    const walker = document.createTreeWalker(document.querySelector("#content"), NodeFilter.SHOW_TEXT);
    while (walker.nextNode()) {
        const node = walker.currentNode;
        if (node.parentElement.closest("pre, details, .pgb-preview, .pgb-unseen")) continue;
        for (const word of node.data.matchAll(/[A-Za-z0-9]+/g)) {
            range.setStart(node, word.index);
            range.setEnd(node, word.index + word[0].length);
            const boxes = [...range.getClientRects()].filter(box => box.width);
            if (new Set(boxes.map(box => box.top)).size > 1) broken.push([word[0], node.data]);
        }
    }
    return broken;
}"""


@pytest.mark.parametrize("name", ["notifications", "n" * 100], ids=["usual", "long"])
def test_only_very_long_names_break_and_none_overflows(page: Page, name: str):
    make_jobs()
    queue, kind = factories.QueueFactory(name=name), factories.JobTypeFactory(name=f"subscriptions.{name}")
    error = {"error_class": "requests.ConnectionError", "error_message": f"No route to the host of {name} " * 4}
    worker = factories.WorkerFactory(name=name)
    job = {"queue": queue, "job_type": kind}
    rows = {model: make_row(model) for model in MODELS} | {
        "job": factories.JobFactory(running=True, worker_id=worker.pk, **job),
        "deadletter": factories.ArchivedJobFactory(dead=True, **job, **error),
        "execution": factories.ExecutionFactory(failed=True, **job, **error),
        "errorgroup": factories.ErrorGroupFactory(error_class=error["error_class"], message=error["error_message"]),
        "rungroup": factories.RunGroupFactory(name=name),
        "schedule": factories.ScheduleFactory(name=name),
        "limit": factories.LimitFactory(name=name),
        "breaker": factories.BreakerFactory(name=name),
        "signal": factories.SignalFactory(name=name),
        "tenant": factories.TenantFactory(name=name),
        "queue": queue,
        "worker": worker,
    }
    page.set_viewport_size({"width": 1366, "height": 768})
    faults = []
    for url in ["", "job/?q=subscriptions", *(f"{model}/" for model in MODELS), *starmap(url_of, rows.items())]:
        page.goto(url)
        faults += [(url, word, text) for word, text in page.evaluate(BROKEN_WORDS) if len(word) < 20]
        for selector in ("html", ".results", "#pgb-queues .pgb-card"):
            if page.locator(selector).count() and (width := overflow_width(page, selector)):
                faults.append((url, selector, width))
    page.set_viewport_size(PHONE)
    for url in ("limit/", "auditentry/"):
        page.goto(url)
        faults += [(url, word, text) for word, text in page.evaluate(BROKEN_WORDS) if len(word) < 20]
        faults += [(url, "html", width) for width in [overflow_width(page, "html")] if width]
    assert not faults, "\n".join(map(str, faults))
