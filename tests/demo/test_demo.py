"""End-to-end tests of the demo in a subprocess."""

import re
import signal
import sys
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest
from django.contrib.auth import authenticate
from django.db import transaction

from django_pgbroker import JobState, run_schedule_now
from django_pgbroker.models import ArchivedJob, Execution, Job, Schedule
from example_project.documents.comparison import compare
from example_project.documents.ingest import broken_sources, find_sources
from example_project.documents.models import Batch, CatalogueEntry, Document
from tests.demo.demo_process import SOURCE_ERRORS
from tests.messages import Mentions

from .demo_process import MANAGE, Demo, all_gone, eventually

pytestmark = pytest.mark.slow

RUNS_ON = "Ctrl-C"

READERS = ("documents.analyse_document", "documents.list_in_catalogue")
BY_SCHEDULE = ("documents.compare_with_files", "documents.forget_old_batches")

type StartDemo = Callable[..., Demo]


def live_jobs_of_the_batch() -> bool:
    """Return whether any jobs are live, ignoring scheduled ones, which can become due at any time."""
    return Job.objects.exclude(job_type__name__in=BY_SCHEDULE).exists()


def test_once_succeeds_and_prints_a_summary_on_repeated_runs(demo: StartDemo, folder: Path) -> None:
    done = demo("--once", str(folder))
    assert done.process.wait(120) == 0, done.lines()
    # Nine files, five shipped broken files and two catalogue entries. Six files are broken, two of them by their
    # encoding.
    assert Mentions("redriven", "2 completed") in done.lines()
    assert re.fullmatch(r"demo: 12 completed, 4 dead, 0 lost in \d+\.\d s", done.lines()[-1])
    assert any(re.search(r"all folders: 3 folders, 8 files, ", line) for line in done.lines())
    assert any(re.search(r"4 requests created 2 unique jobs.* [12] ran at once", line) for line in done.lines())
    assert not live_jobs_of_the_batch()
    check_comparison_finds_every_falsified_row(folder)

    # Without a folder, the demo reads the standard library.
    again = demo("--once", "--limit", "30")
    assert again.process.wait(120) == 0, again.lines()
    assert re.fullmatch(r"demo: 36 completed, 3 dead, 0 lost in \d+\.\d s", again.lines()[-1])
    assert not live_jobs_of_the_batch()
    assert ArchivedJob.objects.filter(job_type__name__in=READERS).count() == 16 + 39
    assert ArchivedJob.objects.filter(job_type__name="documents.summarise_batch", state=JobState.COMPLETED).count() == 2


def check_comparison_finds_every_falsified_row(folder: Path) -> None:
    batch = Batch.objects.get()
    paths = [*find_sources(folder), *broken_sources()]
    whole = compare(batch, paths)
    assert (whole.completed, whole.dead, whole.lost, whole.mismatches) == (12, 4, 0, [])

    plain = Document.objects.get(path=str(folder / "plain.py"))
    torn = Document.objects.get(path=str(folder / "torn.py"))
    entry = CatalogueEntry.objects.order_by("pk")[0]
    falsifications: dict[str, Callable[[], object]] = {
        "the plain loop": lambda: Document.objects.filter(pk=plain.pk).update(line_count=2),
        "the job saved": lambda: Document.objects.filter(pk=plain.pk).update(analysed_at=None),
        "has no document": lambda: Document.objects.filter(pk=plain.pk).delete(),
        "unexpected document": lambda: Document.objects.create(batch=batch, path="/else.py"),
        "cannot read it": lambda: Document.objects.filter(pk=torn.pk).update(analysed_at=batch.started_at),
        "not in the archive": lambda: ArchivedJob.objects.filter(pk=plain.job_id).delete(),
        "is dead, not completed": lambda: Document.objects.filter(pk=plain.pk).update(job_id=torn.job_id),
        "missing a traceback": lambda: Execution.objects.filter(job_id=torn.job_id).update(traceback=""),
        "is missing a traceback": lambda: Execution.objects.filter(job_id=torn.job_id).delete(),
        "attempts: 1": lambda: ArchivedJob.objects.filter(pk=entry.job_id).update(attempt=1),
        "not listed": lambda: CatalogueEntry.objects.filter(pk=entry.pk).update(listed_at=None),
    }
    for expected_text, falsify in falsifications.items():
        with transaction.atomic():
            falsify()
            found = compare(batch, paths)
            transaction.set_rollback(True)
        assert any(expected_text in mismatch for mismatch in found.mismatches), (expected_text, found.mismatches)
        if expected_text == "not in the archive":
            assert (found.completed, found.dead, found.lost) == (11, 4, 1)
    assert compare(batch, paths) == whole


def test_admin_accepts_the_printed_password_and_ctrl_c_stops_everything(demo: StartDemo, folder: Path) -> None:
    running = demo(str(folder))
    running.wait_for(RUNS_ON)
    with urllib.request.urlopen(running.address()) as response:
        assert "Log in" in response.read().decode()
    printed = re.search(r"user admin, password (\S+)", running.output.read_text())
    assert printed
    assert authenticate(username="admin", password=printed.group(1)) is not None
    check_schedules_run()
    process_tree = running.process_tree()
    assert len(process_tree) >= 3

    assert running.end(signal.SIGINT) == 0

    # No need to wait, because the demo exits after its children.
    assert not [process for process in process_tree if process.is_running()]


def check_schedules_run() -> None:
    assert sorted(Schedule.objects.values_list("name", flat=True)) == list(BY_SCHEDULE)
    run = run_schedule_now(BY_SCHEDULE[0], actor="ada")
    completed = ArchivedJob.objects.filter(pk=run.id, state=JobState.COMPLETED)
    eventually(completed.exists, "the scheduled job completes")

    # Four of the fourteen files can never be read.
    assert completed.get().result == {"unchanged": 10, "changed": 0, "gone": 0}


def test_a_killed_demo_leaves_no_process(demo: StartDemo, folder: Path) -> None:
    running = demo(str(folder))
    running.wait_for(RUNS_ON)
    process_tree = running.process_tree()
    assert len(process_tree) >= 3

    running.end(signal.SIGKILL)

    all_gone(process_tree)


@pytest.mark.expects_errors(*SOURCE_ERRORS)
def test_the_demo_ends_when_its_worker_does_and_shows_why(demo: StartDemo, folder: Path) -> None:
    running = demo(str(folder))
    running.wait_for(RUNS_ON)
    worker = next(process for process in running.process_tree() if "pgbroker_worker" in process.cmdline())

    worker.kill()

    assert running.process.wait(30) == 1
    assert running.output.read_text() == Mentions("worker", -9)


def test_killing_make_stops_the_demo(demo: StartDemo, folder: Path, tmp_path: Path) -> None:
    makefile = tmp_path / "Makefile"
    makefile.write_text(f"demo:\n\t@'{sys.executable}' '{MANAGE}' demo '{folder}'\n")
    running = demo(command=("make", "-f", str(makefile), "demo"))
    running.wait_for(RUNS_ON)
    process_tree = running.process_tree()
    assert len(process_tree) >= 4

    running.end(signal.SIGKILL)

    all_gone(process_tree)
