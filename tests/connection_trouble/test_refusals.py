"""How often each kind of job runs, and how it ends, for each way in which each alias can fail."""

import json
import os
import signal
import socket
import time
from contextlib import contextmanager
from functools import partial
from secrets import token_hex

import pytest

from django_pgbroker import JobState, enqueue
from django_pgbroker.contrib.celery.consumer.spare_connections import SpareConnections
from django_pgbroker.domain.limits.rules import LimitKind, LimitScope
from django_pgbroker.models import ArchivedJob, Execution, Job
from tests.celery_broker.helpers import job_of
from tests.fixtures.worker_logs import CONNECTION_ERRORS, KILLED_CHILD_ERRORS, TIME_LIMIT_ERRORS
from tests.limit_enforcement.claimers import override
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import run_sql
from tests.worker_processes.processes import database_of_this_run

pytestmark = [
    pytest.mark.slow,
    pytest.mark.expects_errors(
        *CONNECTION_ERRORS, "job.dead", "TokenError", "ReadOnlySqlTransaction", "InternalError", "BrokerDatabaseError"
    ),
]

#: Whether jobs that can't be retried wait. The queues are in "jobs". Handlers enqueue there, and write to the other
#: aliases themselves.
ALIASES =        ("default", "jobs", "replica", "other")  # fmt: skip
WAITS = {
    "login":     (True,      True,   False,     False),
    "dns":       (True,      True,   False,     False),
    "timeout":   (True,      True,   False,     False),
    "token":     (True,      True,   False,     False),
    "full":      (True,      True,   False,     False),
    "read_only": (False,     True,   False,     False),
}  # fmt: skip

#: CI runs each alias with one cause, and each cause with one or two aliases. The other combinations are drills.
IN_CI = {
    "login": ALIASES,
    "dns": ["default"],
    "timeout": ["jobs"],
    "token": ["default", "other"],
    "full": ["jobs"],
    "read_only": ["default", "jobs"],
}

FAILED, RAN_ONCE = (1, JobState.DEAD), (1, JobState.COMPLETED)

#: Each job has one attempt. The last two are Celery tasks, by queue.
KINDS = [
    "thread",
    "process",
    "async",
    "atomic",
    "chunk",
    "thread_once",
    "process_once",
    "async_once",
    "chunk_once",
    "ours",
    "theirs",
]

CHANGES_OF_ROLE = {
    "login": ("nologin", "login"),
    "full": ("connection limit 0", "connection limit -1"),
    "read_only": ("set default_transaction_read_only = on", "reset all"),
}


def disconnect(database):
    run_sql("select pg_terminate_backend(pid, 60000) from pg_stat_activity where usename = %s", [database["USER"]])


def count_slot_connections(databases):
    query = "select count(*) from pg_stat_activity where usename = any (%s) and application_name !~ '^pgbroker'"
    return run_sql(query, [[each["USER"] for each in databases.values()]])[0][0]


@pytest.fixture
def databases(site):
    """Each alias has its own role. Only "other" has a different name than the primary."""
    run_sql(f"create database {(other := f'other_{token_hex(6)}')}")
    common = database_of_this_run() | {"ENGINE": "tests.connection_trouble.backend", "PASSWORD": token_hex(8)}
    databases = {alias: common | {"USER": f"{alias}_{token_hex(6)}"} for alias in ALIASES}
    databases["other"]["NAME"] = other
    for each in databases.values():
        run_sql(f"create role {each['USER']} login password '{each['PASSWORD']}' in role current_user")
    yield databases
    site.close()
    site.workers.clear()
    run_sql(f"drop database {other} with (force)")
    for each in databases.values():
        disconnect(each)
        run_sql(f"reassign owned by {each['USER']} to current_user; drop role {each['USER']}")


@pytest.fixture
def start(start_workers, databases):
    def start(*queues, **options):
        start_workers(*queues, DATABASES=databases, DATABASE="jobs", **options)
        wait_until(
            lambda: databases["default"].get("OPTIONS") or not count_slot_connections(databases), "no slot is connected"
        )

    return start


@pytest.fixture
def failing(site, databases):
    """Return a context manager in which new connections of an alias fail. The workers' own stay open."""

    @contextmanager
    def fail(cause, alias):
        if cause in CHANGES_OF_ROLE:
            change, undo = CHANGES_OF_ROLE[cause]
            run_sql(f"alter role {databases[alias]['USER']} {change}")
            yield
            run_sql(f"alter role {databases[alias]['USER']} {undo}")
            return
        with socket.create_server(("127.0.0.1", 0), backlog=1000) as silent:
            texts = {
                "dns": json.dumps({"host": "no such host"}),
                "timeout": json.dumps({"host": "127.0.0.1", "port": silent.getsockname()[1], "connect_timeout": 2}),
                "token": "",
            }
            (path := site.folder / f"{alias}.json").write_text(texts[cause])
            yield
            path.unlink()

    return fail


@pytest.fixture
def send(site):
    def send(kind, name, alias="default", task="write", **options):
        if kind in ("ours", "theirs"):
            site.last_result = site.send(task, name, alias, queue=kind, **options)
            return job_of(site.last_result)
        return enqueue(f"trouble.{kind}", {"name": name, "alias": alias}, queue="ours", max_attempts=1, **options)

    return send


def wait_until_jobs_wait(site, handles):
    """Wait until each worker has returned jobs to their queue a few times."""
    for worker in site.workers:
        wait_until(partial(worker.has_logged, "job.connection_unavailable"), "the worker says why jobs wait")
    wait_until_claimed_again(handles[0])


def wait_until_claimed_again(handle):
    tokens = set()
    claimed = Job.objects.filter(pk=handle.id, lease_token__isnull=False).values_list("lease_token", flat=True)
    wait_until(
        lambda: tokens.update(claimed.all()) or len(tokens) > 1 or handle.status().is_finished,
        "it is claimed again",
    )


def read_endings(site, handles):
    wait_until(lambda: all(each.status().is_finished for each in handles.values()), "the jobs finish", seconds=120)
    return {name: (site.records.count(name), each.status()) for name, each in handles.items()}


@pytest.mark.parametrize(
    ("cause", "alias"),
    [
        pytest.param(cause, alias, marks=() if alias in IN_CI[cause] else pytest.mark.drill)
        for cause in WAITS
        for alias in ALIASES
    ],
)
def test_runs_and_final_state(site, start, failing, send, *, cause, alias):
    start("ours", "theirs", slots=2)

    with failing(cause, alias):
        handles = {kind: send(kind, kind, alias) for kind in KINDS}
        if not WAITS[cause][ALIASES.index(alias)]:
            assert read_endings(site, handles) == dict.fromkeys(KINDS, FAILED)
            return
        wait_until_jobs_wait(site, [*handles.values()])
        assert not set(site.records) & set(KINDS)

    assert read_endings(site, handles) == dict.fromkeys(KINDS, RAN_ONCE)
    assert Execution.objects.filter(job_id__in=[each.id for each in handles.values()]).count() == len(KINDS)


@pytest.mark.parametrize(
    ("kind", "pool"),
    [("thread", None), ("ours", None), ("theirs", "prefork"), ("theirs", "threads"), ("theirs", "gevent")],
)
def test_jobs_keep_their_order(site, start, failing, send, *, kind, pool):
    start("theirs" if pool else "ours", pool=pool, CHILD_MAX_JOBS=4)
    with failing("login", "default"):
        handles = {name: send(kind, name) for name in "012345"}
        wait_until_jobs_wait(site, [*handles.values()])
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)
    assert [each for each in site.records if each in handles] == [*handles]


@pytest.mark.parametrize("kind", ["thread_once", "async_once", "ours", "theirs"])
def test_waiting_uses_no_token_of_a_rate_limit(site, start, failing, send, kind):
    start(queue := "theirs" if kind == "theirs" else "ours")
    override(LimitScope.QUEUE, queue, 1, LimitKind.RATE, per_seconds=3600, burst=1)
    with failing("login", "default"):
        handle = send(kind, "limited")
        wait_until_jobs_wait(site, [handle])
    assert read_endings(site, {"limited": handle}) == {"limited": RAN_ONCE}


@pytest.mark.parametrize("kind", ["thread_once", "async_once", "ours", "theirs"])
def test_a_server_with_room_for_two_of_four_slots(site, start, send, databases, kind):
    start("theirs" if kind == "theirs" else "ours", slots=4)
    run_sql(f"alter role {databases['default']['USER']} connection limit 2")
    handles = {str(number): send(kind, str(number)) for number in range(30)}
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)


@pytest.mark.parametrize("kind", ["ours", "theirs"])
def test_a_task_keeps_its_connection_until_its_first_query(site, start, failing, send, kind):
    start(kind)
    handle = send(kind, "late", task="write_later")
    site.wait_for("late waits")
    with failing("login", "default"):
        site.finish("go")
        assert read_endings(site, {"late": handle}) == {"late": RAN_ONCE}


@pytest.mark.parametrize("options", [{}, {"pool": True}], ids=["plain", "pool"])
def test_a_connection_that_ends_before_the_first_query_is_replaced(site, start, send, databases, options):
    databases["default"]["OPTIONS"] = options
    start("ours", "theirs")
    handles = {kind: send(kind, kind, task="write_later") for kind in ("ours", "theirs")}
    handles |= {kind: send(kind, kind) for kind in ("thread_later", "async_later")}
    for kind in handles:
        site.wait_for(f"{kind} waits")
    disconnect(databases["default"])
    site.finish("go")
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)


@pytest.mark.parametrize(("pool", "options"), [("prefork", {}), ("threads", {"pool": {"min_size": 1}})])
def test_the_event_loop_of_a_task_gets_its_connection(site, start, send, databases, *, pool, options):
    databases["default"]["OPTIONS"] = options
    start("theirs", pool=pool, slots=2)
    run_sql(f"alter role {databases['default']['USER']} connection limit 1")
    handles = {name: send("theirs", name, task="write_in_loop") for name in "0123"}
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)


def test_a_receiver_before_the_task_gets_its_connection(site, start, send):
    start("theirs")
    assert read_endings(site, {"customer": send("theirs", "customer")}) == {"customer": RAN_ONCE}
    assert "connections: 1" in site.records


def hang_in_login(site, send, kinds, **options):
    (site.folder / "default.slow").touch()
    (logins := site.folder / "default.logins").write_text("")
    handles = {kind: send(kind, kind, **options) for kind in kinds}
    wait_until(lambda: len(logins.read_text().splitlines()) >= len(kinds), "each slot is logging in")
    return handles


@pytest.mark.expects_errors(*KILLED_CHILD_ERRORS)
@pytest.mark.parametrize("end", ["kill", "kill the main process", "cold shutdown"])
def test_jobs_that_never_began_return_to_their_queue(site, start, send, end):
    start("ours", "theirs", HEARTBEAT_SECONDS=0.5, LEASE_SECONDS=4)
    handles = hang_in_login(site, send, ["thread_once", "async_once", "ours", "theirs"])
    expires_at = Job.objects.get(pk=handles["theirs"].id).lease_expires_at
    wait_until(Job.objects.filter(pk=handles["theirs"].id, lease_expires_at__gt=expires_at).exists, "a heartbeat")
    cold = [(signal.SIGTERM, signal.SIGINT), (signal.SIGQUIT,)]  # For our worker, and for Celery's.
    for worker, numbers in zip(site.workers, cold, strict=True):
        for number in numbers if end == "cold shutdown" else [signal.SIGKILL]:
            (os.killpg if end == "kill" else os.kill)(worker.pid, number)
    for worker in site.workers:
        wait_until(lambda worker=worker: not worker.is_alive, "the worker exits")
    (site.folder / "default.slow").unlink()

    site.run(
        "pgbroker_worker",
        "--queues",
        "ours,theirs",
        program=("manage.py",),
        CELERY_IMPORTS=["tests.connection_trouble.handlers"],
    )

    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)


@pytest.mark.expects_errors(*TIME_LIMIT_ERRORS)
@pytest.mark.parametrize("limit", ["time_limit", "soft_time_limit"])
def test_a_login_that_outlasts_a_time_limit_does_not_fail_the_task(site, start, send, limit):
    start("theirs")
    handles = hang_in_login(site, send, ["theirs"], **{limit: 2})
    wait_until(lambda: len((site.folder / "default.logins").read_text().splitlines()) > 1, "it is tried again")
    assert site.last_result.state == "PENDING"
    (site.folder / "default.slow").unlink()
    assert read_endings(site, handles) == {"theirs": RAN_ONCE}


@pytest.mark.expects_errors(*TIME_LIMIT_ERRORS)
@pytest.mark.parametrize(("pool", "limit"), [("prefork", "soft_time_limit"), ("gevent", "time_limit")])
def test_a_task_gets_a_new_timer_after_a_slow_login(site, start, send, pool, limit):
    start("theirs", pool=pool)
    handles = hang_in_login(site, send, ["theirs"], **{limit: 20})
    first = Job.objects.get().lease_token
    time.sleep(2.1)
    (site.folder / "default.slow").unlink()
    assert read_endings(site, handles) == {"theirs": RAN_ONCE}
    assert Execution.objects.get(job_id=handles["theirs"].id).lease_token != first


def test_a_greenlet_that_is_killed_while_it_logs_in_returns_its_task(site, start, send):
    """A cold shutdown does that, but with gevent it can also fail inside Celery."""
    start("theirs", pool="gevent")
    (kill := site.folder / "default.kill").touch()
    assert read_endings(site, {"theirs": send("theirs", "theirs")}) == {"theirs": RAN_ONCE}
    assert not kill.exists()


def test_a_time_limit_that_ends_a_wait_for_djangos_pool_costs_it_no_connection(site, start, send, databases):
    databases["default"]["OPTIONS"] = {"pool": {"min_size": 1}}
    start("theirs", pool="gevent", slots=2)
    site.send("idle", "default", queue="theirs")
    site.wait_for("idle")
    handle = job_of(site.send("free", "limited", queue="theirs", time_limit=3))
    wait_until_claimed_again(handle)
    site.finish("end")
    assert read_endings(site, {"limited": handle}) == {"limited": RAN_ONCE}


def test_a_task_takes_nothing_from_the_pool_of_an_alias_that_it_does_not_use(site, start, send, databases):
    databases["default"]["OPTIONS"] = {"pool": {"min_size": 1}}
    start("theirs", pool="threads", slots=2)
    site.send("idle", "jobs", queue="theirs")
    site.wait_for("idle")
    assert read_endings(site, {"other": send("theirs", "other")}) == {"other": RAN_ONCE}
    assert Job.objects.count() == 1, "the first task is still running"
    site.finish("end")


@pytest.mark.usefixtures("broker_database")
def test_a_connection_whose_query_was_interrupted_serves_no_task():
    spares = SpareConnections("default", is_green=False)
    spare = spares.create()
    spare.wrapper.ensure_connection()
    spare.wrapper.connection.pgconn.send_query(b"select")
    spares.put_back(spare)
    assert spares.take() is None


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", None])
def test_tasks_without_queries_share_their_logins_and_then_keep_no_connection(site, start, databases, pool):
    start(queue := "theirs" if pool else "ours", pool=pool)
    (logins := site.folder / "default.logins").write_text("")
    for _ in range(60):
        site.send("free", "free", queue=queue)
    site.wait_for("free", times=60)
    assert len(logins.read_text().splitlines()) < 20
    wait_until(lambda: not count_slot_connections(databases), "the slot has closed its connections", seconds=25)


@pytest.mark.parametrize("pool", ["threads", "gevent"])
def test_many_slots_keep_few_connections_and_outlast_an_outage(site, start, failing, send, databases, *, pool):
    start("theirs", pool=pool, slots=30)
    handles = {str(number): send("theirs", str(number), task="write_later") for number in range(30)}
    wait_until(lambda: sum(each.endswith("waits") for each in site.records) == 30, "all tasks are running")
    wait_until(lambda: count_slot_connections({"default": databases["default"]}) <= 8, "few are connected")
    with failing("login", "default"):
        site.finish("go")
        wait_until(lambda: set(site.records) >= set(handles), "each task has reached its query")
        wait_until(lambda: any(each.status().is_finished for each in handles.values()), "some had a connection")
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)


def test_a_task_waits_for_all_its_connections_at_once(site, start, failing, send, databases):
    start("theirs", pool="threads", slots=12)
    handles = {str(number): send("theirs", str(number), task="write_to_both") for number in range(12)}
    wait_until(lambda: sum(each.endswith("waits") for each in site.records) == 12, "all tasks are running")
    wait_until(lambda: count_slot_connections(databases) <= 16, "eight have their connections")
    with failing("login", "jobs"):
        site.finish("go")
        wait_until(partial(site.workers[0].has_logged, "job.connection_unavailable"), "it says why the others wait")
        wait_until(lambda: count_slot_connections({"default": databases["default"]}) <= 1, "they hold no connection")
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)


def test_no_task_starts_while_a_running_one_waits_for_a_connection(site, start, failing, send, databases):
    start("theirs", pool="threads", slots=9)
    for _ in range(8):
        site.send("idle", queue="theirs")
    site.wait_for("idle", times=8)
    handles = {"ninth": send("theirs", "ninth", task="write_later")}
    site.wait_for("ninth waits")
    wait_until(lambda: count_slot_connections(databases) == 16, "the ninth has no connection")
    handles["next"] = job_of(site.send("free", "next", queue="theirs"))

    with failing("login", "default"):
        site.finish("go")
        wait_until(partial(site.workers[0].has_logged, "job.connection_unavailable"), "the ninth waits")
        hang_in_login(site, send, [])
        wait_until((site.folder / "default.logins").read_text, "its next login hangs")
    site.finish("end")
    wait_until_jobs_wait(site, [handles["next"]])
    assert "next" not in site.records

    (site.folder / "default.slow").unlink()
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)


def test_threads_that_never_query_leave_djangos_pool_alone(site, start, send, databases):
    databases["default"]["OPTIONS"] = {"pool": {"min_size": 2}}
    start("theirs", pool="threads", slots=6)
    handles = {str(number): send("theirs", str(number), task="write_later") for number in range(6)}
    wait_until(lambda: sum(each.endswith("waits") for each in site.records) == 6, "all tasks are running")
    site.finish("go")
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)


@pytest.mark.parametrize(
    ("pool", "action"),
    [
        ("prefork", "retry as a new job"),
        ("threads", "replace"),
        ("prefork", "send from async code"),
        ("threads", "send from async code"),
        pytest.param("threads", "retry as a new job", marks=pytest.mark.drill),
        pytest.param("prefork", "replace", marks=pytest.mark.drill),
    ],
)
def test_a_task_sends_on_the_connection_of_its_slot(site, start_workers, databases, pool, action):
    start_workers("theirs", pool=pool, slots=2, DATABASES={"default": databases["default"]})
    for name in "ab":
        site.send("send_first", name, action, queue="theirs")
        site.wait_for(f"{name} waits")
    run_sql(f"alter role {databases['default']['USER']} nologin")
    site.finish("go")
    wait_until(lambda: Job.objects.count() + ArchivedJob.objects.count() > 4, "both tasks have sent", seconds=50)
    run_sql(f"alter role {databases['default']['USER']} login")

    wait_until(lambda: not Job.objects.exists(), "the tasks finish")
    assert set(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED}
    assert (site.records.count("a"), site.records.count("b")) == (1, 1)


@pytest.mark.expects_errors("PoolTimeout")
def test_jobs_wait_for_djangos_pool(site, start, failing, send, databases):
    databases["default"]["OPTIONS"] = {"pool": {"min_size": 2, "timeout": 1}}
    start("ours", "theirs")
    with failing("login", "default"):
        disconnect(databases["default"])
        handles = {kind: send(kind, kind) for kind in ("thread", "async", "ours", "theirs")}
        wait_until_jobs_wait(site, [*handles.values()])
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)
