"""The output of ``pgbroker_jobs list`` and ``pgbroker_jobs show``."""

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.pages import read_page
from tests import factories
from tests.management.commands import MALICIOUS_TEXTS, audit, has_control_characters, jobs, make_job
from tests.messages import mentions

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def empty(broker_database: None) -> None:
    """Start every test with empty tables."""


def test_live_and_finished_jobs_are_listed_separately_newest_first():
    first, second = make_job(JobState.PENDING), make_job(JobState.RUNNING)
    done, dead = make_job(JobState.COMPLETED), make_job(JobState.DEAD)

    assert [row[0] for row in jobs("list").rows] == [str(second.pk), str(first.pk)]
    assert [row[0] for row in jobs("list", "--finished").rows] == [str(dead.pk), str(done.pk)]
    assert [row[0] for row in jobs("list", "--state", "dead").rows] == [str(dead.pk)]
    assert [row[0] for row in jobs("list", "--state", "running").rows] == [str(second.pk)]
    assert [each["id"] for each in jobs("list", "--json").json["jobs"]] == [second.pk, first.pk]


def test_paging_lists_every_job_once():
    every = [make_job(JobState.PENDING).pk for _ in range(5)]

    seen, after = [], None
    for _ in range(3):
        page = jobs("list", "--limit", "2", "--json", *(["--after", str(after)] if after else [])).json
        seen += [each["id"] for each in page["jobs"]]
        after = page["next_after"]

    assert seen == every[::-1]
    assert after is None
    assert "--after" in jobs("list", "--limit", "2").error


def test_unindexed_filter_scans_a_bounded_window_and_prints_a_cursor(monkeypatch):
    rare = make_job(JobState.PENDING, priority=7, queue=factories.QueueFactory(name="rare"))
    last = [make_job(JobState.PENDING) for _ in range(6)][-1]
    monkeypatch.setitem(read_page.__kwdefaults__, "window_rows", 4)

    page = jobs("list", "--queue", "rare")
    assert (page.status, page.rows) == (0, [])
    assert mentions(page.error, f"--after {last.pk - 3}")
    assert [row[0] for row in jobs("list", "--queue", "rare", "--after", str(last.pk - 3)).rows] == [str(rare.pk)]


def test_lists_run_no_count_queries():
    make_job(JobState.PENDING), make_job(JobState.DEAD)
    with CaptureQueriesContext(connection) as seen:
        for arguments in ([], ["--queue", "default"], ["--finished"], ["--state", "dead", "--error", "no such"]):
            assert len(jobs("list", *arguments).rows) == 1
    assert not [query["sql"] for query in seen.captured_queries if "count(" in query["sql"].lower()]


def test_finished_jobs_filter_by_error_and_finish_time():
    wanted = make_job(JobState.DEAD, error_class="shop.Refused", error_message="100%s sure")
    make_job(JobState.DEAD)

    for arguments in (["--error-class", "shop.Refused"], ["--error", "100%s"], ["--error", "SURE"]):
        assert [row[0] for row in jobs("list", "--state", "dead", *arguments).rows] == [str(wanted.pk)]
    assert jobs("list", "--finished", "--finished-before", "1h").rows == []
    assert len(jobs("list", "--finished", "--finished-after", "1h").rows) == 2


def test_list_escapes_control_characters():
    for text in MALICIOUS_TEXTS:
        kind = factories.JobTypeFactory(name=text)
        make_job(JobState.PENDING, job_type=kind, queue=factories.QueueFactory(name=text[:100]))
        make_job(JobState.DEAD, job_type=kind, error_message=text)

    for arguments, width in ((["list"], 10), (["list", "--finished"], 10)):
        piped, seen = jobs(*arguments), jobs(*arguments, terminal=True)
        assert {len(row) for row in piped.rows} == {width}
        assert len(piped.rows) == len(MALICIOUS_TEXTS)
        assert len(seen.out.splitlines()) == len(MALICIOUS_TEXTS) + 1
        assert not has_control_characters(piped.out + seen.out)
    assert [each["type"] for each in jobs("list", "--json").json["jobs"]] == MALICIOUS_TEXTS[::-1]


def test_empty_list_prints_a_notice_on_a_terminal():
    assert jobs("list", terminal=True).is_empty_notice
    assert jobs("list").out.split("\t")[0] == "id"


def test_show_prints_all_details_of_a_live_job():
    job = make_job(JobState.RUNNING, is_tracked=True)
    factories.JobProgressFactory(job=job)
    factories.ExecutionFactory(failed=True, job_id=job.pk, worker=job.worker)
    audit(target={"jobs": [job.pk]}, action="job.run_now")
    audit(target={"jobs": [job.pk + 1]}, action="job.cancel")

    shown = jobs("show", str(job.pk), "--json").json
    assert (shown["state"], shown["worker"]) == ("running", job.worker.name)
    assert shown["arguments"] == {"order_id": 7}
    assert shown["progress"] == {"done": 420, "total": 1000, "stage": "load"}
    assert [each["outcome"] for each in shown["executions"]] == ["failed"]
    assert [each["action"] for each in shown["audit"]] == ["job.run_now"]

    text = jobs("show", str(job.pk), terminal=True).out
    for part in ('"order_id": 7', "420", "1,000", "load", "no such order", "Traceback", "job.run_now"):
        assert part in text


def test_show_prints_the_error_and_steps_of_a_dead_letter():
    job = factories.ArchivedJobFactory(dead=True, result={"rows": 3})
    factories.JobStepFactory(job_id=job.pk, name="load")

    text = jobs("show", str(job.pk)).out
    for part in (
        "state\tdead",
        "no such order",
        "Completed steps:\nstep\tfinished\tresult\nload\t",
        '"rows": 7',
        '"rows": 3',
    ):
        assert part in text


def test_show_escapes_control_characters():
    text = "".join(MALICIOUS_TEXTS)
    job = factories.ArchivedJobFactory(dead=True, error_message=text, reason=text, arguments={text: text})
    factories.ExecutionFactory(failed=True, job_id=job.pk, error_message=text, traceback=text)
    factories.JobStepFactory(job_id=job.pk, name=text[:200])
    audit(target={"jobs": [job.pk]}, reason=text)

    assert not has_control_characters(jobs("show", str(job.pk), terminal=True).out)
    assert jobs("show", str(job.pk), "--json").json["error"] == text
