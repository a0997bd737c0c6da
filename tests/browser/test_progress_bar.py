"""The ``job_progress`` tag in Chromium, under a strict content security policy."""

import pytest
from playwright.sync_api import expect

from django_pgbroker.testing import run_jobs
from example_project.documents import jobs
from example_project.documents.analysis import analyse_file
from example_project.documents.models import Batch, Document
from tests.browser import policy
from tests.http_api.api import render
from tests.worker.handlers import declare, gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import quick_settings, start

__all__ = ["declare", "gate", "quick_settings", "start", "tolerate_late_heartbeats"]

pytestmark = [pytest.mark.slow, pytest.mark.browser, pytest.mark.django_db(transaction=True)]

POLLS = "**/pgbroker/progress/*"


def test_export_button_shows_progress_and_then_a_download_link(page, start, gate, monkeypatch, tmp_path):
    def analyse_at_gate(path, encoding):
        if path.name == "<b>.py":
            gate.wait()
        return analyse_file(path, encoding)

    batch = Batch.objects.create(folder=str(tmp_path))
    for name in ("<b>.py", "a.py"):
        (tmp_path / name).write_text("x = 1\n")
        Document.objects.create(batch=batch, path=str(tmp_path / name), line_count=1)
    page.goto("/export/")
    page.get_by_role("button", name="Export").click()
    element, link = page.locator("pgbroker-progress"), page.locator("#download")
    expect(element).to_have_attribute("data-state", "waiting")
    monkeypatch.setattr(jobs, "analyse_file", analyse_at_gate)
    start(until_empty=True)

    expect(element).to_contain_text("50% <b>.py")
    expect(element).to_have_attribute("data-state", "running")
    expect(page.get_by_role("progressbar", name="Export")).to_have_attribute("value", "50")
    expect(link).to_be_hidden()

    gate.open()

    expect(link).to_be_visible()
    expect(page.get_by_role("progressbar")).to_have_attribute("value", "100")
    expect(element).not_to_contain_text("<b>.py")
    rows = page.request.get(link.get_attribute("href")).text().splitlines()
    assert [row.split(",")[:2] for row in rows] == [["file", "lines"], ["a.py", "1"], ["<b>.py", "1"]]


def test_inserted_bars_survive_errors_and_stop_polling_under_a_nonce_policy(page, site, declare, monkeypatch):
    monkeypatch.setattr(policy, "POLICY", "default-src 'self'; script-src 'nonce-n0nce'")
    ping = declare("tests.ping")(lambda: None)
    handles = [ping.enqueue(), ping.enqueue()]
    handles[1].cancel()
    run_jobs()
    html = "".join(render(each, csp_nonce="n0nce") for each in handles)
    html += render(handles[0], "max_age=0", csp_nonce="n0nce")
    # This page has no listener that fails the test, because Chromium logs every failed request as an error.
    tab = page.context.new_page()
    tab.clock.install()
    tab.goto("/export/")
    tab.route(POLLS, lambda route: route.abort())
    tab.evaluate(
        """html => {
            window.finished = [];
            document.addEventListener("pgbroker:finished", (event) => finished.push(event.detail.state));
            document.body.append(document.createRange().createContextualFragment(html));
        }""",
        html,
    )
    expect(tab.get_by_role("status")).to_have_text(["Reconnecting…"] * 3)

    tab.unroute(POLLS)

    for element, state in zip(tab.locator("pgbroker-progress").all(), ("completed", "cancelled", "stale"), strict=True):
        expect(element).to_have_attribute("data-state", state)
    expect(tab.locator("progress:indeterminate")).to_have_count(0)
    tab.evaluate("() => { window.polls = 0; window.fetch = () => { polls++; }; }")
    tab.clock.run_for(60_000)
    assert tab.evaluate("[polls, finished.sort()]") == [0, ["cancelled", "completed"]]
