"""The pipeline of docs/write/workflows.md, with worker processes and default settings. It takes about five minutes."""

import signal
import threading
import time
from collections import Counter
from pathlib import Path

import pytest
from django.db import connection

from django_pgbroker import GroupState, JobState, find_group, redrive_jobs, run_jobs_now, send_signal
from django_pgbroker.models import ArchivedJob, Job
from tests.document_pipeline.model_server import ModelServer
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import PROJECT, ManageProcess, database_of_this_run

pytestmark = [pytest.mark.drill, pytest.mark.expects_errors("HTTPError", "job.dead")]

#: The tenant and the number of pages of each document.
DOCUMENTS = {1: ("acme", 1_700), 2: ("globex", 300)}
BUDGET_PER_MINUTE = 2_000_000
DEAD_PAGE = 77

START = f"""
from django.db import connection
from django_pgbroker import tenant
from library.jobs import process
from library.models import Document, Page

with connection.schema_editor() as editor:
    editor.create_model(Document)
    editor.create_model(Page)
for pk, (name, pages) in {DOCUMENTS}.items():
    Document.objects.create(pk=pk)
    Page.objects.bulk_create(Page(document_id=pk, tokens=500 + number * 37 % 2_000) for number in range(pages))
    with tenant(name):
        process(pk)
"""


@pytest.fixture
def model():
    with ModelServer() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def manage(broker_database, model):
    started = []
    environment = {
        "DJANGO_SETTINGS_MODULE": "pipeline_settings",
        "PYTHONPATH": f"{Path(__file__).parent / 'project'}:{PROJECT}",
        "MODEL_URL": model.url,
    }

    def manage(*arguments):
        started.append(ManageProcess(arguments, {}, database_of_this_run(), environment, program=("-m", "django")))
        return started[-1]

    yield manage
    for process in started:
        process.kill()
    query("drop table if exists library_page, library_document")


def query(text):
    with connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchall() if cursor.description else None


def exhaust_dead_page():
    """Skip the hour of backoff, as an operator can. Return the dead letter once there is one."""
    waiting = Job.objects.filter(job_type__name="library.read", payload__arguments__page_id=DEAD_PAGE)
    if ids := list(waiting.filter(state=JobState.SCHEDULED).values_list("id", flat=True)):
        run_jobs_now(ids, actor="test")
    return ArchivedJob.objects.filter(state=JobState.DEAD).first()


def test_two_tenants_through_a_deploy_a_kill_and_a_dead_page(manage, model):
    def wait_for_reads(count):
        wait_until(lambda: len(model.list_calls("read", 200)) >= count, f"{count} pages are read", seconds=300)

    def wait_for_group(pk, state):
        handle = find_group(f"document-{pk}", tenant=DOCUMENTS[pk][0])
        wait_until(lambda: handle.status() is state, f"document {pk} is {state}", seconds=300)
        return handle

    model.broken_page = DEAD_PAGE
    assert (starter := manage("shell", "-c", START)).wait() == 0, starter.output
    old = [manage("pgbroker_worker") for _ in range(2)]
    wait_for_reads(500)
    new = [manage("pgbroker_worker") for _ in range(2)]
    for worker in old:
        worker.send(signal.SIGTERM)
    assert [worker.wait() for worker in old] == [0, 0]
    wait_for_reads(1_300)
    running = Job.objects.filter(state=JobState.RUNNING).values_list("worker__process_id", flat=True)
    busy = set()
    wait_until(lambda: busy.update(running.all()) or busy, "a job runs")
    next(worker for worker in new if worker.pid in busy).kill()
    killed_at = time.monotonic()
    manage("pgbroker_worker")
    wait_until(exhaust_dead_page, "the page is dead", seconds=300)
    assert wait_for_group(1, GroupState.FAILED).progress().summary == "3,399 of 3,401 completed, 1 dead, 1 cancelled"
    wait_until(lambda: not Job.objects.filter(tenant__name="acme").exists(), "the later steps are cancelled")

    model.broken_page = None
    redrive_jobs([exhaust_dead_page().id], actor="test")
    for pk, (tenant, _) in DOCUMENTS.items():
        wait_for_group(pk, GroupState.COMPLETED)
        assert query(f"select is_published from library_document where id = {pk}") == [(False,)]
        send_signal(f"approved-{pk}", tenant=tenant)
    wait_until(lambda: query("select bool_and(is_published) from library_document") == [(True,)], "both are published")

    assert query("select count(*) from library_page where vector = jsonb_build_array('text ' || id)") == [(2_000,)]
    check_calls(model, dict(query("select id, tokens from library_page")), killed_at)


def check_calls(model, tokens, killed_at):
    reads, answered, embeds = model.list_calls("read"), model.list_calls("read", 200), model.list_calls("embed")
    peak = max(sum(tokens[each.data] for each in reads if 0 <= each.at - first.at < 60) for first in reads)
    paid = [(call.data, call) for call in answered]
    paid += [(text, call) for call in model.list_calls("embed", 200) for text in call.data]
    counts, first_calls = Counter(key for key, _ in paid), dict(reversed(paid))
    repeated = [first_calls[key] for key, count in counts.items() if count > 1]
    small_done = max(number for number, call in enumerate(answered) if call.data > 1_700 and call.data % 50)
    print(  # noqa: T201
        f"{len(reads)} reads, {len(model.list_calls('read', 429))} of them 429; at most {peak:,} tokens in a minute; "
        f"{len(embeds)} embedding calls; {len(repeated)} repeated; the small tenant was done at read {small_done}"
    )
    # A minute can also hold the job that starts it, and one whose request was slower than that job's.
    assert peak <= BUDGET_PER_MINUTE + 2 * max(tokens.values())
    assert len(embeds) < 40
    assert len(model.list_calls("read", 429)) < 30
    assert max(counts.values()) <= 2
    assert all(-2 < killed_at - call.at < 2 for call in repeated)
    assert small_done < 1_000
