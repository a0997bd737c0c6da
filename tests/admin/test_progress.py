"""Job progress and saved steps in the admin."""

import re

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext

from django_pgbroker.admin.display import NOTHING
from tests import factories
from tests.admin.pages import list_url, sections_of, url_of
from tests.messages import numbers_in

pytestmark = pytest.mark.django_db


def read(browser: Client, url: str) -> str:
    """Return the page's visible text, followed by the values of its progress bars."""
    page = browser.get(url).content.decode()
    bars = re.findall(r'<progress max="100" value="([\d.]+)"', page)
    text = " ".join(re.sub(r"<[^>]*>", " ", page).split())
    return f"{text} bars {','.join(bars)}"


def test_a_running_job_shows_bar_percent_counts_stage_and_age(operator: Client):
    progress = factories.JobProgressFactory(done=1_234_567, total=2_000_000, stage="load rows")

    page = read(operator, url_of("job", progress.job))

    assert "bars 61.7" in page
    assert re.search(r"61 %\D+1,234,567\D+2,000,000\D+load rows\D+\d{4}-\S+ \S+ UTC", page)


def test_progress_without_a_total_shows_a_count_but_no_bar(operator: Client):
    progress = factories.JobProgressFactory(done=12.5, total=None, stage=None)

    for url in (url_of("job", progress.job), list_url("job")):
        page = read(operator, url)
        assert "12.5" in page
        assert page.endswith("bars ")


def test_job_without_progress_has_no_progress_section(operator: Client):
    job = factories.JobFactory(running=True)
    without = sections_of(operator, url_of("job", job))

    factories.JobProgressFactory(job=job)
    factories.JobStepFactory(job_id=job.pk)
    type(job).objects.update(is_tracked=True)

    assert len(sections_of(operator, url_of("job", job))) == len(without) + 2


def test_the_list_shows_percent_and_stage_beside_each_job(operator: Client):
    factories.JobProgressFactory(done=1, total=3, stage="read")
    factories.JobProgressFactory(done=999.9, total=1000, stage="send")
    factories.JobFactory()

    page = read(operator, list_url("job"))

    assert "33 % read" in page
    assert "99 % send" in page, "only a complete job shows 100 %"
    assert page.endswith("bars 100.0,33.3")


def test_list_query_count_is_independent_of_the_number_of_jobs(operator: Client):
    counts = []
    for more in (1, 30):
        factories.JobProgressFactory.create_batch(more)
        with CaptureQueriesContext(connection) as captured:
            read(operator, list_url("job"))
        counts.append(len(captured))
        assert not [query["sql"] for query in captured if "COUNT(" in query["sql"]]
    assert counts[0] == counts[1]


def test_job_shows_its_completed_steps_and_cursor(operator: Client):
    job = factories.JobProgressFactory().job
    factories.JobStepFactory(job_id=job.pk, name="download", result={"file": "a.csv"})
    factories.JobStepFactory(job_id=job.pk, name="long", result="x" * 500)
    factories.JobStepFactory(job_id=job.pk, name="", result=[4711, "row"])
    factories.JobStepFactory(job_id=job.pk + 1, name="other job's")

    page = read(operator, url_of("job", job))

    assert re.search(r"download \d+ min\D+{&quot;file&quot;: &quot;a.csv&quot;}", page)
    assert f"{'x' * 119}…" in page
    assert "x" * 121 not in page
    assert "[4711, &quot;row&quot;]" in page
    assert "other job" not in page


def test_long_step_list_is_truncated_with_a_note(operator: Client):
    job = factories.JobProgressFactory().job
    factories.JobStepFactory.create_batch(60, job_id=job.pk)

    with CaptureQueriesContext(connection) as captured:
        sections = sections_of(operator, url_of("job", job))

    [steps] = [section for section in sections if section.table and section.table.rows]
    assert len(steps.table.rows) == 50
    assert numbers_in(steps.remark) == [50]
    assert len(captured) <= 20


@pytest.mark.parametrize(
    ("state", "progress", "shown"),
    [
        ({}, {"done": 10, "total": 10, "stage": "load"}, "Progress 100 % Done 10 of 10 Stage load"),
        ({}, {"done": 7, "total": None, "stage": None}, f"Progress Done 7 Stage {NOTHING}"),
        ({"dead": True}, {"done": 1.7e308, "total": int(1.75e308), "stage": "x"}, "Progress 97 % Done 1.7e+308 of"),
    ],
)
def test_a_finished_job_shows_its_last_progress(operator: Client, state, progress, shown):
    job = factories.ArchivedJobFactory(progress=progress, **state)

    assert shown in read(operator, url_of("archivedjob", job))


def test_dead_letter_shows_its_completed_steps(operator: Client):
    dead = factories.ArchivedJobFactory(dead=True)
    factories.JobStepFactory(job_id=dead.pk, name="download")

    assert "download" in read(operator, url_of("deadletter", dead))


def test_progress_column_is_hidden_when_no_job_reports_progress(operator: Client):
    job = factories.JobFactory(running=True)
    assert "column-progress_bar" not in operator.get(list_url("job")).content.decode()
    factories.JobProgressFactory(job=job, done=1)
    assert "column-progress_bar" in operator.get(list_url("job")).content.decode()
