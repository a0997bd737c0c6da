"""Options and startup of ``pgbroker_worker``. Shutdown is covered by the scenario tests."""

import signal
from secrets import token_hex

import psycopg
import pytest
from django.core.management import CommandError, call_command

from django_pgbroker import enqueue, job
from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until
from tests.management.processes import manage
from tests.messages import mentioning, mentions
from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow


@job("tests.management.noop")
def noop() -> str:
    return "done"


def run(*arguments):
    call_command("pgbroker_worker", "--until-empty", *arguments)


def test_until_empty_runs_all_jobs_and_prints_a_banner(broker_database, capsys):
    handles = [enqueue("tests.management.noop") for _ in range(5)]
    run("--queues", "default,mail:5", "--concurrency", "3")
    assert [handle.result() for handle in handles] == ["done"] * 5
    first, *_, last = capsys.readouterr().out.splitlines()
    assert mentions(first, 3, "default", 1, "mail", 5, 6, "SIGTERM")
    assert mentions(last, "stopped")


def test_short_run_samples_all_queues_on_exit(rows):
    for number in range(12):
        rows.queue(f"other{number:02}")
    enqueue("tests.management.noop")
    # Simulate a sample from while the job ran, which is too recent for the sampler to replace.
    rows.run("update pgbroker.queue set sampled_at = now(), running_count = 1")
    run()
    assert rows.one("select count(*) from pgbroker.queue where running_count is distinct from 0") == 0
    assert rows.one("select count(*) from pgbroker.queue where sampled_at is null") == 0


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--queues", ""), ["--queues default"]),
        (("--queues", "a:0"), ["1,000"]),
        (("--queues", "mail,mail"), ["mail"]),
        (("--queues", "no spaces"), ["no spaces"]),
        (("--concurrency", "0"), ["concurrency", "1,000", 0]),
        (("--concurrency", "many"), ["--concurrency", "many"]),
    ],
)
def test_invalid_options_are_rejected_before_startup(arguments, message):
    with pytest.raises(CommandError, match=mentioning(*message)):
        run(*arguments)


def test_undeclared_queue_is_rejected_with_the_declared_names(broker_database, settings):
    settings.PGBROKER = {"QUEUES": ["default", "mail"]}
    with pytest.raises(CommandError, match=mentioning("post", "default", "mail")):
        run("--queues", "post")


def test_an_unknown_database_is_refused_with_the_names_that_exist(broker_database):
    with pytest.raises(CommandError, match=r"'elsewhere'.*default"):
        run("--database", "elsewhere")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--types", "tests.managment.*"), ["tests.managment.*"]),
        (("--types", ","), ["mail.*,shop.charge"]),
        (("--exclude-types", "*"), ["*"]),
        (("--queues", "a:2,b", "--strict"), [":2", "--strict"]),
    ],
)
def test_invalid_type_or_queue_selection_is_rejected_before_startup(rows, arguments, message):
    with pytest.raises(CommandError, match=mentioning(*message)):
        run(*arguments)
    assert rows.one("select count(*) from pgbroker.worker") == 0


def test_types_and_exclude_types_select_job_types(broker_database):
    handle = enqueue("tests.management.noop")
    run("--exclude-types", "tests.management.*")
    assert handle.status() is JobState.PENDING
    run("--types", "tests.management.*")
    assert handle.status() is JobState.COMPLETED


@pytest.fixture
def narrow_role(rows):
    """A role with the owner's privileges and a limit of five connections."""
    name = f"pgbroker_{token_hex(6)}"
    owner = rows.one("select session_user")
    rows.run(f'create role {name} login connection limit 5 in role "{owner}"')
    yield name
    rows.run(f"drop role {name}")


@pytest.mark.parametrize("processes", [(), ("--processes", "2")])
def test_exceeding_the_roles_connection_limit_is_rejected_before_startup(rows, narrow_role, processes):
    database = {**database_of_this_run(), "USER": narrow_role}
    worker = ManageProcess(("pgbroker_worker", "--concurrency", "3", *processes), {}, database)
    assert worker.wait(60) == 1
    assert mentions(worker.output, narrow_role, 5, "--processes", "--concurrency")
    assert rows.one("select count(*) from pgbroker.worker") == 0


def test_too_few_free_connections_is_a_warning(rows, narrow_role):
    database = {**database_of_this_run(), "USER": narrow_role}
    with psycopg.connect(rows.gateway.connection.info.dsn, user=narrow_role):
        worker = ManageProcess(
            ("pgbroker_worker", "--concurrency", "3", "--no-maintenance", "--until-empty"), {}, database
        )
        assert worker.wait(60) == 0, worker.output
    banner_and_warning = [line for line in worker.lines if mentions(line, narrow_role, 5)]
    assert len(banner_and_warning) == 2
    assert any(mentions(line, 4) for line in banner_and_warning)


@pytest.mark.expects_errors("job.dead")
def test_worker_runs_maintenance_unless_disabled(rows):
    expired = rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=3, max_attempts=3)
    with manage("pgbroker_worker", "--no-maintenance") as process:
        wait_until(lambda: rows.one("select count(*) from pgbroker.worker"), "the worker has registered")
        count_sessions = (
            "select count(*) from pg_stat_activity where datname = current_database() and application_name like %s"
        )
        wait_until(lambda: rows.one(count_sessions, "pgbroker listener%"), "the listener has connected")
        assert rows.one(count_sessions, "pgbroker maintenance%") == 0
        process.send_signal(signal.SIGTERM)
        output, _ = process.communicate(timeout=60)
    assert process.returncode == 0, output
    assert rows.state_of(expired) is JobState.RUNNING

    with manage("pgbroker_worker") as process:
        wait_until(lambda: rows.state_of(expired) is JobState.DEAD, "maintenance has reclaimed the job")
        process.send_signal(signal.SIGINT)
        output, _ = process.communicate(timeout=60)
    assert process.returncode == 0, output
