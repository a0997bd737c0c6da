"""How often each kind of job runs, and how it ends, for each way in which each alias can fail."""

import json
import signal
import socket
import time
from collections import Counter
from contextlib import contextmanager
from functools import partial
from secrets import token_hex

import pytest

from django_pgbroker import JobState, enqueue
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Execution, Worker
from tests.celery_broker.helpers import job_of
from tests.celery_broker.results import make_results_url
from tests.fixtures.worker_logs import CONNECTION_ERRORS
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import run_sql
from tests.worker_processes.processes import database_of_this_run

pytestmark = [
    pytest.mark.slow,
    pytest.mark.expects_errors(
        *CONNECTION_ERRORS, "job.dead", "TokenError", "ReadOnlySqlTransaction", "InternalError", "BrokerDatabaseError"
    ),
]

#: Whether jobs wait. The queues are in "jobs". Handlers enqueue there, and write to the other aliases themselves.
ALIASES =        ("default", "jobs", "replica", "other")  # fmt: skip
WAITS = {
    "login":     (True,      True,   False,     False),
    "dns":       (True,      True,   False,     False),
    "timeout":   (True,      True,   False,     False),
    "token":     (True,      True,   False,     False),
    "full":      (True,      True,   True,      True),
    "read_only": (False,     True,   False,     False),
}  # fmt: skip

FAILED, REPEATED, RAN_ONCE = (1, JobState.DEAD), (2, JobState.COMPLETED), (1, JobState.COMPLETED)

#: If jobs wait, the runs and the state of the job that meets the outage. The last two are Celery tasks, by queue.
FIRST_JOB = {
    **dict.fromkeys(["thread", "process", "async", "atomic", "chunk"], REPEATED),
    **dict.fromkeys(["thread_once", "process_once", "async_once", "ours", "theirs"], FAILED),
}

#: These connect to the queue's database before their handler starts.
CONNECT_FIRST = ("atomic", "ours")

CHANGES_OF_ROLE = {
    "login": ("nologin", "login"),
    "full": ("connection limit 0", "connection limit -1"),
    "read_only": ("set default_transaction_read_only = on", "reset all"),
}


def disconnect(database):
    run_sql("select pg_terminate_backend(pid, 60000) from pg_stat_activity where usename = %s", [database["USER"]])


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
    return partial(start_workers, DATABASES=databases, DATABASE="jobs")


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
def patient(site):
    """Workers wait for the result of each test login, however busy the machine is."""
    (site.folder / "patient").touch()


@pytest.fixture
def send(site):
    def send(kind, name, alias="default", task="write", **options):
        if kind in ("ours", "theirs"):
            return job_of(site.send(task, name, alias, queue=kind))
        return enqueue(f"trouble.{kind}", {"name": name, "alias": alias}, queue="ours", max_attempts=1, **options)

    return send


def wait_for_claims(handles, count=1):
    """Wait until each job has finished, or has been postponed ``count`` more times."""
    claims = {each: Execution.objects.filter(job_id=each.id) for each in handles}
    for handle, wanted in {each: rows.count() + count for each, rows in claims.items()}.items():
        wait_until(lambda h=handle, n=wanted: h.status().is_finished or claims[h].count() >= n, f"{handle} is claimed")


def wait_until_tasks_are_held(site):
    """Celery's worker doesn't postpone its tasks if the queue's own database refuses logins."""
    wait_until(lambda: site.workers[-1].has_logged("celery.delivery_failed"), "Celery's worker holds its tasks")


def has_handler_logged_in(logins):
    """A child process runs its handlers in its main thread, and its tests in others."""
    processes = {int(each.split()[0]) for each in logins.read_text().splitlines() if each.endswith("MainThread")}
    return bool(processes - {Worker.objects.get().process_id})


def read_endings(site, handles):
    wait_until(lambda: all(each.status().is_finished for each in handles.values()), "the jobs finish", seconds=120)
    return {name: (site.records.count(name), each.status()) for name, each in handles.items()}


@pytest.mark.parametrize("alias", ALIASES)
@pytest.mark.parametrize("cause", WAITS)
def test_runs_and_final_state(site, start, failing, send, *, cause, alias):
    start("ours", "theirs", slots=2)

    with failing(cause, alias):
        first = {kind: send(kind, kind, alias) for kind in FIRST_JOB}
        wait_for_claims(first.values())
        later = {f"later {kind}": send(kind, f"later {kind}", alias) for kind in FIRST_JOB}
        are_tasks_held = alias == "jobs" and cause not in ("full", "read_only")
        wait_for_claims([each for name, each in (first | later).items() if not are_tasks_held or "theirs" not in name])
        enqueue("trouble.free", {"name": "needs no database"}, queue="ours")
        site.send("free", "needs no database", queue="theirs")
        if are_tasks_held:
            wait_until_tasks_are_held(site)
        site.wait_for("needs no database", times=1 if are_tasks_held else 2)

    expected = FIRST_JOB | dict.fromkeys(later, RAN_ONCE)
    if alias == "jobs" and cause != "read_only":
        expected |= dict.fromkeys(CONNECT_FIRST, RAN_ONCE)
    if alias in ("replica", "other"):  # Only the refused jobs wait for these.
        expected = FIRST_JOB | {f"later {kind}": ending for kind, ending in FIRST_JOB.items()}
    if not WAITS[cause][ALIASES.index(alias)]:
        expected = dict.fromkeys(expected, FAILED)
    endings = read_endings(site, first | later)
    if (
        alias == "jobs"
        and cause != "read_only"
        and {endings["thread_once"], endings["async_once"]} == {FAILED, RAN_ONCE}
    ):
        expected |= {name: endings[name] for name in ("thread_once", "async_once")}  # The first held back the other.
    assert endings == expected


def test_a_full_database_of_one_customer_does_not_hold_back_the_others(site, start, failing, send):
    start("ours", "theirs", slots=2)
    with failing("full", "other"):
        wait_for_claims([send(kind, kind, "other") for kind in FIRST_JOB])
        healthy = {f"healthy {kind}": send(kind, f"healthy {kind}", "replica") for kind in FIRST_JOB}
        assert read_endings(site, healthy) == dict.fromkeys(healthy, RAN_ONCE)


def test_a_child_process_need_not_know_an_alias_that_another_has_added(site, start, failing, send):
    start("ours", CHILD_MAX_JOBS=1)
    with failing("full", "other"):
        wait_for_claims([refused := send("added_alias", "refused", "other")])
        assert read_endings(site, {"healthy": send("added_alias", "healthy", "replica")}) == {"healthy": RAN_ONCE}
    wait_until(lambda: refused.status().is_finished, "the refused job finishes", seconds=120)
    assert refused.status() is JobState.COMPLETED


@pytest.mark.expects_errors("PoolTimeout")
@pytest.mark.parametrize("has_pool", [False, True])
def test_the_workers_test_leaves_the_last_connection_to_a_handlers_own_thread(
    site, start, failing, send, databases, *, has_pool
):
    databases["other"]["OPTIONS"] = {"pool": {"min_size": 1, "timeout": 2}} if has_pool else {}
    start("ours")
    with failing("full", "other"):
        wait_for_claims([handle := send("own_thread", "job", "other")])
        run_sql(f"alter role {databases['other']['USER']} connection limit 1")
        wait_until(lambda: handle.status().is_finished, "the job finishes", seconds=120)
    assert handle.status() is JobState.COMPLETED


def test_a_new_worker_tests_the_database_before_it_repeats_a_job(site, start, failing, send):
    start("ours")
    with failing("login", "default"):
        handles = {kind: send(kind, kind) for kind, ending in FIRST_JOB.items() if ending == REPEATED}
        wait_for_claims(handles.values())
        site.workers[0].send(signal.SIGTERM)
        assert site.workers[0].wait() == 0
        start("ours")
        wait_for_claims(handles.values())
    assert read_endings(site, handles) == dict.fromkeys(handles, REPEATED)


def test_a_new_child_process_knows_of_the_outage(site, start, failing, send):
    start("ours", CHILD_MAX_JOBS=1)
    with failing("login", "default"):
        handles = {name: send("process_once", name) for name in "abc"}
        wait_for_claims(handles.values())
    assert read_endings(site, handles) == {"a": FAILED, "b": RAN_ONCE, "c": RAN_ONCE}


def test_a_job_that_began_before_the_outage_does_not_end_it_for_new_child_processes(site, start, failing, send):
    start("ours", slots=2, CHILD_MAX_JOBS=1)
    long = enqueue("trouble.long_once", {"name": "long"}, queue="ours")
    site.wait_for("long")
    with failing("login", "jobs"):
        wait_for_claims([lost := send("process_once", "lost", "jobs")])
        site.finish("long")
        wait_for_claims([long])
        wait_for_claims([waiting := send("other_once", "waits", "jobs")])
    assert read_endings(site, {"lost": lost, "waits": waiting}) == {"lost": FAILED, "waits": RAN_ONCE}


@pytest.mark.parametrize(("alias", "endings"), [("jobs", {FAILED: 1, RAN_ONCE: 5}), ("default", {FAILED: 6})])
def test_unknown_task_types_only_wait_for_the_queues_own_database(site, start, failing, send, *, alias, endings):
    start("theirs")
    with failing("login", alias):
        handles = {name: send("theirs", name, alias, f"write_{name}") for name in "012345"}
        if alias == "jobs":
            wait_until_tasks_are_held(site)
        else:
            wait_for_claims(handles.values())
    assert Counter(read_endings(site, handles).values()) == endings
    # They have kept their order, and haven't been postponed.
    assert [each for each in site.records if each in handles] == list(handles)
    assert not Execution.objects.filter(outcome=Outcome.SNOOZED).exists()


@pytest.mark.parametrize("cause", ["login", "full"])
def test_other_at_most_once_types_wait_after_the_queues_own_database_has_failed_one(site, start, failing, send, cause):
    start("ours")
    with failing(cause, "jobs"):
        wait_for_claims([first := send("process_once", "first", "jobs")])
        wait_for_claims([other := send("other_once", "other", "jobs")])
    assert read_endings(site, {"first": first, "other": other}) == {"first": FAILED, "other": RAN_ONCE}


@pytest.mark.parametrize("alias", ["default", "replica"])
@pytest.mark.parametrize(("queue", "cause"), [("ours", "login"), ("ours", "full"), ("theirs", "login")])
def test_one_job_is_lost_if_another_alias_fails_together_with_the_queues(
    site, start, failing, send, *, queue, cause, alias
):
    start(queue)
    with failing(cause, "jobs"), failing(cause, alias):
        if queue == "theirs":
            handles = {name: send("theirs", name, alias, f"write_{name}") for name in "012"}
            wait_until_tasks_are_held(site)
        else:
            wait_for_claims([first := send("process_once", "0", alias)])
            handles = {"0": first} | {name: send("other_once", name, alias) for name in "12"}
            wait_for_claims(handles.values())
    assert read_endings(site, handles) == {"0": FAILED, "1": RAN_ONCE, "2": RAN_ONCE}


@pytest.mark.parametrize("kind", ["thread_once", "async_once"])  # A child process logs in to record a start.
@pytest.mark.parametrize("is_essential", [False, True])
def test_a_login_to_the_queues_database_that_hangs_delays_no_job_after_another_database_has_failed(
    site, start, failing, send, databases, *, kind, is_essential
):
    alias = "default" if is_essential else "other"
    databases[alias]["NAME"] = databases["other"]["NAME"]
    start("ours")
    (site.folder / "jobs.slow").touch()
    with failing("login", alias):
        wait_for_claims([send("async_once" if kind == "thread_once" else "thread_once", "lost", alias)])
        handles = {name: send(kind, name, "replica") for name in "012"}
        wait_for_claims(handles.values())
        assert not Execution.objects.filter(outcome=Outcome.SNOOZED).exists()
    assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)
    assert not site.workers[-1].has_logged("job.connection_unavailable")


def test_jobs_keep_their_order_while_the_test_after_a_replicas_failure_hangs(site, start, failing, send):
    start("ours")
    (site.folder / "jobs.slow_test").touch()
    with failing("login", "replica"):
        wait_for_claims([send("thread_once", "lost", "replica")])
        (logins := site.folder / "jobs.logins").write_text("")
        handles = {name: send("thread_once", name) for name in "012"}
        assert read_endings(site, handles) == dict.fromkeys(handles, RAN_ONCE)
    assert not Execution.objects.filter(outcome=Outcome.SNOOZED).exists()
    assert logins.read_text().count("pgbroker-slot") == 1


@pytest.mark.parametrize(("kind", "first"), [("thread", REPEATED), ("theirs", FAILED)])
def test_a_test_login_that_gets_no_reply_does_not_outlast_the_outage(site, start, failing, send, *, kind, first):
    start("theirs" if kind == "theirs" else "ours")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        address = {"host": "127.0.0.1", "port": silent.getsockname()[1], "connect_timeout": 600}
        (path := site.folder / "jobs.test.json").write_text(json.dumps(address))
        with failing("login", "jobs"):
            wait_for_claims([earlier := send(kind, "first", "jobs")])
            later = send(kind, "later", "jobs")
            login, _ = silent.accept()
            path.unlink()
        with login:
            assert read_endings(site, {"first": earlier, "later": later}) == {"first": first, "later": RAN_ONCE}


@pytest.mark.usefixtures("patient")
def test_a_later_job_need_not_log_in_after_a_replica_has_failed(site, start, failing, send):
    start("ours")
    with failing("login", "replica"):
        wait_for_claims([send("thread_once", "lost", "replica")])
    (site.folder / "jobs.slow").touch()
    assert read_endings(site, {"later": send("thread_once", "later")}) == {"later": RAN_ONCE}


def test_a_job_that_times_out_in_its_login_after_a_replica_has_failed_is_not_lost(
    site, start, failing, send, databases
):
    databases["default"]["NAME"] = databases["other"]["NAME"]
    start("ours")
    with failing("login", "default"):  # An outage that has ended says nothing about the next.
        wait_for_claims([earlier := send("process", "earlier")])
    assert read_endings(site, {"earlier": earlier}) == {"earlier": REPEATED}
    disconnect(databases["default"])
    (site.folder / "default.slow").touch()
    with failing("login", "other"):
        wait_for_claims([lost := send("process_once", "lost", "other")])
    wait_for_claims([waiting := send("process_once", "waits", "replica", timeout=5)])
    assert Execution.objects.filter(job_id=waiting.id, outcome=Outcome.SNOOZED).exists()
    (site.folder / "default.slow").unlink()
    assert read_endings(site, {"lost": lost, "waits": waiting}) == {"lost": FAILED, "waits": RAN_ONCE}


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("kind", ["thread_once", "chunk_once"])
def test_one_job_is_lost_if_default_fails_together_with_a_queues_database_of_another_name(
    site, start, failing, send, databases, *, kind
):
    databases["default"]["NAME"] = databases["other"]["NAME"]
    start("ours")
    with failing("login", "jobs"), failing("login", "default"):
        (site.folder / "jobs.slow_test").touch()
        lost = send(kind, "lost")
        site.wait_for("lost")
        waiting = send("chunk_once" if kind == "thread_once" else "thread_once", "waits")
        time.sleep(1)  # A slot that didn't wait for the test would now start the second job.
        (site.folder / "jobs.slow_test").unlink()
        wait_for_claims([lost, waiting])
    assert read_endings(site, {"lost": lost, "waits": waiting}) == {"lost": FAILED, "waits": RAN_ONCE}


@pytest.mark.parametrize("is_test_slow", [False, True])
def test_a_type_waits_after_a_replica_has_failed_with_default(site, start, failing, send, databases, *, is_test_slow):
    databases["default"]["NAME"] = databases["other"]["NAME"]  # So "other" looks like its replica.
    start("ours")
    if is_test_slow:
        (site.folder / "default.slow_test").touch()
    with failing("login", "default"), failing("login", "other"):
        wait_for_claims([lost := send("thread_once", "lost", "other")])
        wait_for_claims([waiting := send("thread_once", "waits", "other")])
        assert read_endings(site, {"runs": send("async_once", "runs", "replica")}) == {"runs": RAN_ONCE}
    (site.folder / "default.slow_test").unlink(missing_ok=True)
    assert read_endings(site, {"lost": lost, "waits": waiting}) == {"lost": FAILED, "waits": RAN_ONCE}


@pytest.mark.parametrize("cause", ["login", "full"])
def test_only_jobs_that_cannot_be_repeated_wait_after_a_replica_has_failed_with_the_queue(
    site, start, failing, send, cause
):
    start("ours")
    with failing(cause, "jobs"), failing(cause, "replica"):
        (site.folder / "jobs.slow_test").touch()
        lost, waiting = [send("thread_once", name, "replica") for name in ("lost", "waits")]
        wait_for_claims([lost, waiting])
        assert read_endings(site, {"runs": send("thread", "runs")}) == {"runs": RAN_ONCE}
    (site.folder / "jobs.slow_test").unlink()
    assert read_endings(site, {"lost": lost, "waits": waiting}) == {"lost": FAILED, "waits": RAN_ONCE}


def test_an_outage_that_has_ended_costs_a_job_in_a_new_child_process_no_login(site, start, failing, send):
    start("ours", CHILD_MAX_JOBS=2)
    with failing("login", "jobs"):
        wait_for_claims([send("process_once", "lost", "jobs")])
        wait_for_claims([waiting := send("other_once", "waits")])
    assert read_endings(site, {"waits": waiting}) == {"waits": RAN_ONCE}
    wait_for_claims([send("other_once", "starts the second child process")])
    wait_for_claims([send("other_once", "ends it")])
    (logins := site.folder / "jobs.logins").write_text("")
    assert read_endings(site, {"later": send("other_once", "later")}) == {"later": RAN_ONCE}
    assert not has_handler_logged_in(logins)
    assert "pgbroker-database-test" not in logins.read_text()


@pytest.mark.expects_errors("QueryCanceled")
def test_an_open_connection_in_djangos_pool_does_not_pass_for_a_login(site, start, failing, send, databases):
    databases["jobs"]["OPTIONS"] = {"pool": {"min_size": 1}}
    start("theirs")
    wait_for_claims([send("theirs", "causes a test", task="time_out")])
    wait_for_claims([send("theirs", "waits for that test")])
    with failing("login", "jobs"), failing("login", "replica"):
        handles = {name: send("theirs", name, "replica") for name in "012"}
        wait_until(
            lambda: site.workers[-1].has_logged("celery.delivery_failed") or handles["2"].status().is_finished,
            "the tasks are held, or have failed",
        )
    assert read_endings(site, handles) == {"0": FAILED, "1": RAN_ONCE, "2": RAN_ONCE}


@pytest.mark.expects_errors("QueryCanceled")
@pytest.mark.parametrize("options", [{}, {"CONN_MAX_AGE": None}, {"OPTIONS": {"pool": {"min_size": 1}}}], ids=str)
def test_a_statement_timeout_delays_no_task_while_the_queues_database_is_full(
    site, start, failing, send, databases, *, options
):
    databases["jobs"] |= options
    start("theirs")
    with failing("full", "jobs"):
        run_sql(  # Django's pool must have no connection left from the worker's start.
            "select pg_terminate_backend(pid, 60000) from pg_stat_activity "
            "where usename = %s and not starts_with(application_name, 'pgbroker')",
            [databases["jobs"]["USER"]],
        )
        handles = {name: send("theirs", name, task="time_out" if name in "03" else "write") for name in "012345"}
        assert read_endings(site, handles) == {name: FAILED if name in "03" else RAN_ONCE for name in handles}
    assert not Execution.objects.filter(outcome=Outcome.SNOOZED).exists()
    assert not site.workers[-1].has_logged("celery.delivery_failed")


@pytest.mark.expects_errors("FileNotFoundError")
@pytest.mark.parametrize(("cause", "alias"), [("login", "default"), ("full", "jobs")])
def test_an_error_of_another_result_backend_does_not_make_tasks_need_a_database(
    site, start, failing, monkeypatch, *, cause, alias
):
    assert site.app.backend  # This process keeps the plain backend.
    with monkeypatch.context() as patch:
        url = make_results_url(site.folder, "tests.connection_trouble.handlers.FailingResults")
        patch.setitem(site.app.conf, "result_backend", url)
        start("theirs")
    with failing(cause, alias):
        for name, ending in {"unstorable": FAILED, "next": RAN_ONCE}.items():
            assert read_endings(site, {name: job_of(site.send("free", name, queue="theirs"))}) == {name: ending}


@pytest.mark.parametrize("kind", ["ours", "theirs"])
def test_tasks_wait_after_one_has_replaced_the_error(site, start, failing, send, kind):
    start(kind)
    with failing("login", "default"):
        handles = {name: send(kind, name, task="write_and_explain") for name in "ab"}
        wait_for_claims(handles.values())
    assert read_endings(site, handles) == {"a": FAILED, "b": RAN_ONCE}


def test_a_job_that_runs_a_task_eagerly(site, start, failing, send):
    start("ours")
    for alias, ending in {"replica": FAILED, "default": REPEATED}.items():
        with failing("login", alias):
            wait_for_claims([handle := send("eager", alias, alias)])
        assert read_endings(site, {alias: handle}) == {alias: ending}


@pytest.mark.parametrize("kind", ["ours", "theirs"])
def test_a_task_that_has_used_the_alias_waits_once_another_has_failed(site, start, failing, send, databases, *, kind):
    databases["default"] |= {"CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True}
    start(kind)
    wait_for_claims([send(kind, "connects"), send(kind, "reuses the connection", task="write_too")])
    with failing("login", "default"):
        disconnect(databases["default"])
        wait_for_claims([retried := send(kind, "retried", task="write_and_retry")], count=2)
        wait_for_claims([other := send(kind, "other", task="write_too")])
    assert read_endings(site, {"retried": retried, "other": other}) == {"retried": REPEATED, "other": RAN_ONCE}


@pytest.mark.parametrize("kind", ["ours", "theirs"])
def test_tasks_wait_if_their_result_backend_is_refused(site, start, failing, kind, monkeypatch):
    assert site.app.backend  # This process keeps the plain backend.
    with monkeypatch.context() as patch:
        url = make_results_url(site.folder, "tests.connection_trouble.handlers.DatabaseResults")
        patch.setitem(site.app.conf, "result_backend", url)
        start(kind)
    with failing("login", "default"):
        handles = {
            name: job_of(site.send(task, name, queue=kind))
            for name, task in zip("abc", ["free", "free", "note"], strict=True)
        }
        wait_for_claims(handles.values())
    assert read_endings(site, handles) == {"a": FAILED, "b": RAN_ONCE, "c": RAN_ONCE}


@pytest.mark.expects_errors("PoolTimeout")
@pytest.mark.parametrize(
    ("cause", "alias", "ending"),
    [("login", "replica", FAILED), ("full", "replica", REPEATED), ("login", "default", REPEATED)],
)
def test_djangos_pool_does_not_hide_the_cause(site, start, failing, send, databases, *, cause, alias, ending):
    databases[alias]["OPTIONS"] = {"pool": {"min_size": 2, "timeout": 2}}
    start("ours")
    with failing(cause, alias):
        handles = {kind: send(kind, kind, alias) for kind in ("thread", "async")}
        wait_for_claims(handles.values(), count=2)
    assert read_endings(site, handles) == dict.fromkeys(handles, ending)
