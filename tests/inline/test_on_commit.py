"""What only inline mode does: jobs run on commit, in the caller's thread, and never hold the caller forever."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from asgiref.sync import async_to_sync
from django.core.exceptions import SynchronousOnlyOperation
from django.core.management import CommandError, call_command, get_commands
from django.db import connection, connections, transaction
from django.urls import reverse
from django.utils import translation

import django_pgbroker as broker
from django_pgbroker import Constant, JobState, chain, job
from django_pgbroker.inline import memory, runner
from django_pgbroker.models import Job, Schedule
from tests.messages import mentioning, mentions
from tests.testing.support import write, written

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.usefixtures("inline")]


@pytest.fixture
def record():
    return job("test.record")(write)


def events(caplog):
    return [each.event for each in caplog.records if hasattr(each, "event")]


def test_a_job_runs_at_the_commit_whatever_its_delay_and_is_not_stored(record):
    with transaction.atomic():
        record.using(delay=3600).enqueue("later")
        assert written() == []
    assert written() == ["later"]

    record.enqueue("at once")

    assert written() == ["later", "at once"]
    assert not Job.objects.exists()


def test_a_failure_is_retried_at_once_and_logged_and_the_caller_continues(record, caplog):
    @job("test.fail", max_attempts=3, retry=Constant(3600))
    def fail():
        raise KeyError("broken")

    with transaction.atomic():
        handle = fail.enqueue()
        record.enqueue("next")

    assert (handle.status(), written()) == (JobState.DEAD, ["next"])
    assert events(caplog) == ["job.failed", "job.failed", "job.dead"]
    assert caplog.records[-1].exc_info[0] is KeyError


def test_ctrl_c_reaches_the_caller():
    @job("test.interrupted")
    def interrupted():
        write("attempt")
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        interrupted.enqueue()

    assert written() == ["attempt"]


def test_the_job_has_its_own_tenant_and_not_the_callers_language(inline):
    inline(TENANCY=True)
    where = job("test.where")(lambda: [broker.current_tenant(), translation.get_language()])

    with broker.all_tenants(), translation.override("de"):
        assert where.using(tenant="acme").enqueue().result() == ["acme", "en-us"]
        assert (broker.current_tenant(), translation.get_language()) == (None, "de")
    with broker.tenant("other"), pytest.raises(broker.WrongTenant):
        where.using(tenant="acme").enqueue()


def test_long_chains_and_jobs_that_enqueue_themselves_do_not_recurse():
    seen = []

    @job("test.count", max_attempts=1)
    def count(left):
        seen.append(1 / (left + 1))
        if left:
            count.enqueue(left - 1)

    count.enqueue(1100)
    assert len(seen) == 1101
    assert chain(count.s(0) for _ in range(1100)).enqueue().status() is JobState.COMPLETED
    assert chain(count.s(-1), *[count.s(0)] * 1100).enqueue().status() is JobState.CANCELLED


@pytest.mark.parametrize(
    ("how", "delay", "runs"),
    [("enqueue", 60, 1), ("enqueue", 0, 6), ("indirectly", 60, 1), ("indirectly", 0, 6), ("snooze", 60, 1)],
)
def test_a_job_that_always_repeats_is_stopped(monkeypatch, caplog, how, delay, runs):
    monkeypatch.setattr(runner, "MAX_REPEATS", 10 if how == "indirectly" else 5)

    @job("test.poll")
    def poll():
        write("poll")
        if how == "snooze":
            raise broker.Snooze(delay)
        if how == "indirectly":
            relay.enqueue()
        else:
            poll.using(delay=delay).enqueue()

    relay = job("test.relay")(lambda: poll.using(delay=delay).enqueue().id)

    poll.enqueue()

    assert len(written()) == runs
    assert events(caplog).count("job.not_repeated") == 1


def test_waiting_for_a_job_that_cannot_run_raises(record):
    @job("test.snooze")
    def snooze():
        raise broker.Snooze(60)

    waits = job("test.waits", max_attempts=1)(lambda: record.enqueue("child").wait())

    with pytest.raises(broker.CannotWait, match="INLINE"):
        snooze.enqueue().wait()
    with pytest.raises(broker.JobFailed, match=mentioning("CannotWait", "INLINE")):
        waits.enqueue().result()
    assert written() == ["child"]


def test_only_the_latest_jobs_are_kept(monkeypatch):
    monkeypatch.setattr(memory, "MAX_KEPT", 3)
    echo = job("test.echo")(lambda value: value)

    handles = [echo.enqueue(number) for number in range(10)]

    assert [each.result() for each in handles[-3:]] == [7, 8, 9]
    with pytest.raises(broker.JobNotFound, match="INLINE"):
        handles[0].status()
    with pytest.raises(broker.MissingDependency, match="INLINE"):
        echo.using(depends_on=handles[0]).enqueue(1)


def test_each_thread_runs_its_own_jobs():
    both = threading.Barrier(2, timeout=30)

    @job("test.thread")
    def meet(ctx, name):
        both.wait()
        return [*ctx.results, name, threading.get_ident()]

    def request(name):
        try:
            result = (meet.s(name) | meet.s(name)).enqueue().result()
            return result == [[name, threading.get_ident()], name, threading.get_ident()]
        finally:
            connections.close_all()

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(request, "ab")) == [True, True]


def test_async_callers():
    @job("test.double")
    async def double(number):
        return number * 2

    async def view():
        with pytest.raises(SynchronousOnlyOperation, match="aenqueue"):
            double.enqueue(1)
        [many] = await broker.aenqueue_many([double.s(2)])
        return [await (await double.aenqueue(1)), await many.aresult(), await (await chain(double.s(3)).aenqueue())]

    assert async_to_sync(view)() == [2, 4, 6]


def test_what_needs_the_tables_is_refused(record):
    handle = record.enqueue("first")
    calls = [
        handle.cancel,
        lambda: record.using(depends_on="name").enqueue("second"),
        lambda: broker.send_signal("paid"),
        lambda: broker.pause_queue("default", actor="test"),
        broker.sync_schedules,
    ]

    for call in calls:
        with pytest.raises(broker.ConfigurationError, match="INLINE"):
            call()


def test_a_database_without_autocommit_is_refused(monkeypatch, record):
    monkeypatch.setitem(connection.settings_dict, "AUTOCOMMIT", False)

    with pytest.raises(broker.ConfigurationError, match=mentioning("AUTOCOMMIT", "INLINE")):
        record.enqueue("never")


def test_the_commands_are_refused():
    for name in ("pgbroker_worker", "pgbroker_status", "pgbroker_doctor", "pgbroker_scheduler"):
        assert name in get_commands()
        with pytest.raises(CommandError, match="INLINE"):
            call_command(name)


def test_the_admin_pages_are_hidden_and_redirect(admin_client):
    index = reverse("admin:index")
    assert "django_pgbroker" not in [app["app_label"] for app in admin_client.get(index).context["app_list"]]

    for page in ("", "job/", "job/1/change/", "schedule/add/"):
        response = admin_client.get(f"{index}django_pgbroker/{page}", follow=True)
        assert response.redirect_chain == [(index, 302)]
        assert mentions(*response.context["messages"], "INLINE")


def test_migrate_still_syncs_the_schedules_on_postgresql():
    job("test.nightly", schedule=broker.cron("0 3 * * *"))(lambda: None)

    call_command("migrate", verbosity=0)

    assert Schedule.objects.filter(name="test.nightly").exists()
