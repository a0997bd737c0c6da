"""Celery's workers record the tasks of real Redis and RabbitMQ servers."""

import os
import signal
from collections import Counter
from contextlib import closing
from uuid import uuid4

import kombu
import pytest

from django_pgbroker import JobState, drain_worker, redrive_jobs, tenant
from django_pgbroker.models import ArchivedJob, DeadLetter, ErrorGroup, Execution, Job, Worker
from tests.alerts.conftest import webhook
from tests.celery_broker.helpers import job_of
from tests.celery_broker.test_brokers import broker, rabbitmq, redis
from tests.celery_recording.totals import totals
from tests.celery_worker.workers import WAIT, processes_of
from tests.fault_injection.proxy import Proxy
from tests.fixtures.worker_logs import KILLED_CHILD_ERRORS, TIME_LIMIT_ERRORS
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import database_of_this_run

__all__ = ["broker", "rabbitmq", "redis", "webhook"]

pytestmark = pytest.mark.slow


class Fleet:
    """The workers of one new queue."""

    def __init__(self, site, settings, url, **options):
        self.site, self.url, self.queue = site, url, f"fast-{uuid4().hex}"
        self.options = settings.PGBROKER = {"CELERY_BROKERS": {"fast*": url}, "CELERY_RECORD": True, **options}

    def start(self, flags="-c 1", **options):
        flags = f"{flags} -Q {self.queue} --without-mingle --without-gossip"
        return self.site.start(flags, CELERY_BROKER_READ_URL=self.url, PGBROKER=self.options, **options)

    def send(self, name, *args, **options):
        return self.site.send(name, *args, queue=self.queue, **options)

    def stop(self):
        for worker in self.site.workers:
            worker.send(signal.SIGTERM)
        assert [worker.wait() for worker in self.site.workers] == [0] * len(self.site.workers)


@pytest.fixture
def make_fleet(site, settings):
    yield lambda url, **options: Fleet(site, settings, url, **options)
    kombu.pools.reset()


@pytest.fixture
def fleet(redis, make_fleet):
    return make_fleet(redis.url)


def wait_for_totals(**expected):
    try:
        wait_until(lambda: totals() >= Counter(expected), "the outcomes are recorded")
    finally:
        assert totals() == expected


def recorder_of(worker):
    rows = Worker.objects.running().filter(name__startswith=worker.node)
    wait_until(rows.exists, "the recorder registers")
    return rows.get()


def test_an_expected_error_is_a_dead_letter_if_the_retries_run_out(fleet):
    fleet.start()
    fleet.send("sell", "hat")
    result = fleet.send("give_up")
    wait_until(DeadLetter.objects.exists, "the failure is recorded")
    assert DeadLetter.objects.get().id == job_of(result).id


@pytest.mark.expects_errors("ValueError", "sign_in", "unregistered", "KeyError")
def test_credentials_are_hidden_without_recording(redis, make_fleet):
    fleet, secret = make_fleet(redis.url, CELERY_RECORD=False), "hunter2-" * 2
    worker = fleet.start()
    fleet.send("unknown", kwargs={"password": secret})
    fleet.send("unknown", kwargs={"name": '"Acme" Ltd', "password": secret})  # A repr of this escapes its quotes.
    with kombu.Connection(redis.url) as connection:
        options = {"routing_key": fleet.queue, "headers": {"task": "unknown", "id": "1"}, "serializer": "pickle"}
        connection.Producer().publish([(), {"token": secret}, {}], **options)
    fleet.send("sign_in", "alice", secret)
    wait_until(lambda: worker.has_logged("raised unexpected"), "the task fails")
    fleet.stop()

    assert [each in worker.output for each in (secret, "refused [redacted]", "unregistered")] == [False, True, True]


@pytest.mark.expects_errors("KeyError", "OSError")
def test_two_workers_record_outcomes_and_redrive_to_the_broker(broker, site, make_fleet):
    fleet = make_fleet(broker.url)
    fleet.start("-c 2")
    fleet.start("-P solo")

    for number in range(40):
        fleet.send("note", number)
    requested = fleet.send("add_recorded", 1, 2)
    after = site.app.signature("note", ["next step"], immutable=True, queue=fleet.queue)
    failed = fleet.send("fail_once", "é", "x" * 2**20, compression="zlib", link=after, priority=3)
    with tenant("acme"):
        exhausted = fleet.send("exhaust")
    unknown = fleet.send("unknown")

    wait_for_totals(completed=41, failed=4, scheduled=1, dead=3)
    ids = [job_of(each).id for each in (failed, exhausted, unknown)]
    assert [DeadLetter.objects.values_list("error_class", "attempt", "tenant__name").get(id=each) for each in ids] == [
        ("builtins.ValueError", 1, "default"),
        ("builtins.OSError", 2, "acme"),
        ("celery.exceptions.NotRegistered", 1, "default"),
    ]
    assert "in fail_once" in Execution.objects.get(job_id=ids[0]).traceback
    assert ArchivedJob.objects.values_list("id", "result").get(state=JobState.COMPLETED) == (job_of(requested).id, "3")

    redrive_jobs(ids[:2], actor="ops")
    site.wait_for("next step")
    wait_until(DeadLetter.objects.filter(tenant__name="acme").exists, "the task fails again")
    assert (site.records.count("é"), site.records.count("exhaust 0"), site.records.count("exhaust 1")) == (2, 2, 2)
    assert DeadLetter.objects.get(tenant__name="acme").id not in ids
    assert site.app.control.ping(timeout=0.01) == []


def test_failures_are_grouped_and_alerted_without_another_process(broker, make_fleet, webhook):
    fleet = make_fleet(broker.url, ALERTS={"webhooks": [f"http://127.0.0.1:{webhook.server_port}/"]})
    for number in range(20):
        fleet.send("fail", number)
    fleet.start()
    fleet.start()

    wait_until(lambda: "No order" in str(webhook.received), "the alert arrives", seconds=120)
    wait_for_totals(failed=20, dead=20)
    assert set(DeadLetter.objects.values_list("fingerprint", flat=True)) == {ErrorGroup.objects.get().fingerprint}


@pytest.mark.expects_errors(*KILLED_CHILD_ERRORS, *TIME_LIMIT_ERRORS)
def test_outcomes_that_only_the_main_process_sees(broker, site, make_fleet):
    fleet = make_fleet(broker.url)
    fleet.start("-c 1")  # Celery can repeat a task if two children die together.

    dead = [fleet.send("die", "a"), fleet.send("wait", "b", time_limit=1), fleet.send("reject", "c", False)]
    fleet.send("die_requeued", "d")
    fleet.send("reject", "e", True)
    fleet.send("ignore")
    fleet.send("note", "late", headers={"expires": "2000-01-01T00:00:00+00:00"})

    wait_for_totals(lost=2, timed_out=1, failed=1, snoozed=1, completed=3, scheduled=1, dead=3, expired=1)
    assert [job_of(each).status() for each in dead] == [JobState.DEAD] * 3
    site.begin("f", queue=fleet.queue).revoke(terminate=True)
    wait_until(lambda: totals()["cancelled"] == 1, "the revocation is counted")
    fleet.stop()
    assert DeadLetter.objects.count() == 3


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_warm_shutdown_records_the_last_task(site, fleet, pool):
    worker = fleet.start(f"-P {pool} -c 2")
    fleet.send("fail_once", "again")
    wait_for_totals(failed=1, dead=1)
    redrive_jobs([DeadLetter.objects.get().id], actor="ops")
    wait_for_totals(failed=1, dead=1, completed=1)
    site.begin("last", queue=fleet.queue)

    drain_worker(recorder_of(worker).id, actor="ops")
    wait_until(lambda: worker.has_logged("Warm shutdown"), "the worker begins to stop")
    site.finish("last")

    assert (worker.wait(), totals()["completed"]) == (0, 2)


def test_tasks_run_while_the_database_hangs_from_the_start_or_later(broker, site, make_fleet):
    fleet = make_fleet(broker.url)
    with closing(Proxy(database_of_this_run())) as proxy:
        proxy.stall()
        worker = fleet.start(database=proxy.database)
        for outage in (1, 2, 3):
            proxy.stall()
            fleet.send("fail", outage)
            assert [each.get(**WAIT) for each in [fleet.send("add", 1, 1) for _ in range(50)]] == [2] * 50
            if outage < 3:
                proxy.cut()
                proxy.flow()
                wait_for_totals(completed=50 * outage, failed=outage, dead=outage)
        fleet.stop()

    assert DeadLetter.objects.count() == 2
    # The last stall can also hold back the response to the previous commit, whose records then count as unwritten.
    assert any(worker.has_logged(f"records={count})") for count in range(51, 103))


def test_the_recorder_outlives_a_killed_worker_until_it_has_written_everything(site, fleet):
    worker = fleet.start("-P solo")
    fleet.send("fail", 1)
    site.begin("running", queue=fleet.queue)

    worker.send(signal.SIGKILL)

    wait_until(lambda: not processes_of(worker), "the recorder exits")
    assert totals() == {"failed": 1, "dead": 1}


@pytest.mark.expects_errors("celery.sidecar_exited")
def test_a_frozen_recorder_stops_no_task_and_a_dead_one_stops_the_worker(site, fleet):
    worker = fleet.start("-P solo")
    process_id = recorder_of(worker).process_id
    os.kill(process_id, signal.SIGSTOP)
    fleet.send("fail_once", "large", "x" * 2**22)
    for number in range(5):
        fleet.send("note", number)
    site.begin("running", queue=fleet.queue)
    os.kill(process_id, signal.SIGCONT)
    site.finish("running")

    later = []
    wait_until(
        lambda: later.append(fleet.send("add", 1, 1).get(**WAIT)) or totals()["dropped"], "the drops are counted"
    )
    wait_until(lambda: totals().total() == 2 + 6 + len(later), "every task is counted or dropped")
    assert (totals()["dropped"] >= 5, DeadLetter.objects.count()) == (True, 1)
    os.kill(process_id, signal.SIGKILL)
    # Its other threads keep the socket open for a moment, so one task may not be enough.
    wait_until(lambda: fleet.send("note", "last") and not worker.is_alive, "the worker notices")
    assert worker.wait() == 1


def test_a_worker_with_its_own_broker_url_records_a_queue_behind_an_exchange(site, fleet):
    binding = {"exchange": "tasks", "exchange_type": "topic", "routing_key": "images.#"}
    site.app.conf.task_queues = queues = {fleet.queue: binding}
    fleet.start(CELERY_BROKER_URL=fleet.url, CELERY_TASK_QUEUES=queues)

    with site.app.connection_for_write(fleet.url) as plain:
        fleet.send("fail_once", "a", routing_key="images.small", connection=plain)

    wait_for_totals(failed=1, dead=1)
    redrive_jobs([DeadLetter.objects.get(queue__name=fleet.queue).id], actor="ops")
    site.wait_for("a", times=2)


def test_tasks_and_redrives_pass_through_the_outbox(broker, site, make_fleet):
    outbox = {"relay": {"url": broker.url, "celery": True}}
    fleet = make_fleet(broker.url, OUTBOX=outbox, CELERY_BROKERS={"fast*": "relay"})
    fleet.start()
    fleet.send("fail_once", "a")
    wait_for_totals(failed=1, dead=1)

    redrive_jobs([DeadLetter.objects.get().id], actor="ops")

    site.wait_for("a", times=2)
    wait_until(lambda: not Job.objects.exists(), "the deliveries finish")
    assert ArchivedJob.objects.filter(queue__name="outbox").count() == 2


def test_the_jobs_from_before_the_move_are_sent_to_the_broker(fleet, settings):
    settings.PGBROKER = {}
    waiting = fleet.send("add", 1, 2, expires=600)
    assert Job.objects.count() == 1

    worker = fleet.start()

    assert waiting.get(**WAIT) == 3
    wait_until(lambda: worker.has_logged(f"add[{waiting.id}] received"), "Celery's worker logs the message")
