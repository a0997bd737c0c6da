"""In the child processes of both workers, a task gets a working connection with timeouts and a clean session."""

import signal
from contextlib import closing
from secrets import token_hex

import pytest
from django.db import connection

from django_pgbroker import JobState
from django_pgbroker.models import Job, Worker
from tests.celery_worker.workers import final_state
from tests.fault_injection.proxy import Proxy
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import run_sql
from tests.worker_processes.processes import database_of_this_run

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("options", [{}, {"pool": True}], ids=["plain", "pool"])
@pytest.mark.parametrize("worker", ["celery", "pgbroker_worker"])
def test_the_connection_of_a_child(site, worker, options):
    with closing(Proxy(database_of_this_run())) as proxy:
        database = {**proxy.database, "OPTIONS": options}
        if worker == "celery":
            site.start(database=database)
        else:
            site.run(worker, "--child-processes", "1", program=("manage.py",), database=database)

        assert [site.call("use_session") for _ in range(2)] == ["15000"] * 2


@pytest.mark.parametrize(
    ("pool", "options", "celery"),
    [
        ("prefork", {}, {"CELERY_DB_REUSE_MAX": 100}),
        ("threads", {"pool": {"min_size": 1, "max_size": 3}}, {}),
    ],
    ids=["reused", "pool"],
)
def test_a_connection_that_celery_leaves_open_is_reset(site, pool, options, celery):
    site.start(f"-c 1 -P {pool}", database={**database_of_this_run(), "OPTIONS": options}, **celery)
    paths = [site.call("change_schema", is_async) for is_async in [False] * 4 + [True] * 2]
    assert set(paths) == {'"$user", public'}
    assert site.call("await_in_transaction") == [1, True], "a task keeps its session until it ends"


@pytest.mark.parametrize(
    ("pool", "engine"),
    [
        ("prefork", "django.db.backends.postgresql"),
        ("threads", "django.db.backends.postgresql"),
        ("prefork", "tests.celery_worker.site.backend"),
    ],
)
def test_a_task_sets_up_its_own_connection_at_its_first_query(site, pool, engine):
    own = connection.settings_dict["NAME"]
    calls = [(own, "a"), (own, None), ("postgres", "b"), (own, "c"), (own, "d")]
    for database, name in calls:
        site.send("add", 1, 1)
        site.send("read_session", name, database)
    site.start(f"-c 1 -P {pool}", database={**database_of_this_run(), "ENGINE": engine})
    wait_until(lambda: not Job.objects.exists(), "all tasks finish")

    assert [each for each in site.records if each.startswith("read")] == [f"read {a} {b}" for a, b in calls]


def test_the_forks_of_a_task_do_not_get_its_connection(site):
    site.start("-c 1")
    site.call("query_in_forks")
    assert len({each for each in site.records if each.startswith("backend")}) == 3


def test_async_code_that_outlives_its_tasks_shares_one_clean_session(site, tmp_path):
    site.start("-c 1")
    for _ in range(6):
        site.call("leave_coroutine")
    site.call("add", 1, 2)  # A task's result is stored before it ends.
    (tmp_path / "go").touch()
    site.wait_for("late call", 6)

    [session] = {each for each in site.records if each.startswith("session")}
    assert session.endswith('"$user", public')


def test_a_task_sends_its_successors_after_a_soft_limit_interrupts_a_query(site, app):
    site.start()
    site.send("query", "select pg_sleep(600)", "delayed", soft_time_limit=1)
    site.send(
        "query", "select pg_sleep(600)", soft_time_limit=1, link=app.signature("note", ["linked"], immutable=True)
    )
    site.wait_for("delayed")
    site.wait_for("linked")


@pytest.fixture
def limited(site):
    """The settings of a role that connection limits apply to."""
    user, password = f"pgbroker_{token_hex(6)}", token_hex(8)
    run_sql(f"create role {user} login password '{password}' in role current_user")
    yield {**database_of_this_run(), "USER": user, "PASSWORD": password}
    for worker in site.workers:
        worker.send(signal.SIGTERM)
    statuses = {worker.wait() for worker in site.workers}
    run_sql(f"reassign owned by {user} to current_user; drop role {user}")
    assert statuses == {0}


def test_a_task_on_our_worker_says_that_it_waits_for_a_connection(site, limited):
    worker = site.run("pgbroker_worker", "--child-processes", "1", program=("manage.py",), database=limited)
    wait_until(Worker.objects.exists, "it has connected")
    run_sql(f"alter role {limited['USER']} connection limit 0")
    result = site.send("add", 1, 1)
    wait_until(lambda: worker.has_logged("job.connection_unavailable"), "it says why the task waits")
    run_sql(f"alter role {limited['USER']} connection limit -1")
    assert final_state(result) is JobState.COMPLETED


@pytest.mark.parametrize("options", [{}, {"pool": True}], ids=["plain", "pool"])
def test_three_workers_keep_two_connections_each_and_two_for_maintenance(site, options):
    database = {**database_of_this_run(), "OPTIONS": {"application_name": "django site", **options}}
    for _ in range(3):
        site.start(database=database)
    site.call("add", 1, 1)
    roles = """
        select array_agg(split_part(application_name, ' ', 2) order by application_name) from pg_stat_activity
        where datname = current_database() and (application_name like '%@%' or application_name = 'django site')
    """
    wait_until(
        lambda: (
            connection.cursor().execute(roles).fetchone()[0] == ["listener"] * 3 + ["maintenance"] * 2 + ["worker"] * 3
        ),
        "eight are left",
    )
