"""The test database. PostgreSQL itself needs nothing here: the backend starts it on the first connection."""

import fcntl
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import IO

import hypothesis
import pytest
from django.db import connections

pytest_plugins = ["tests.fixtures.database", "tests.fixtures.schedules", "tests.fixtures.statistics"]

# No limits of time and no luck; `--hypothesis-profile default` looks for new examples.
hypothesis.settings.register_profile(
    "steady", deadline=None, derandomize=True, database=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("steady")

LOCKS = Path(__file__).parent.parent / ".tools"


#: Folders and files whose tests start whole projects and processes: together they take as long as all others.
SLOW = {
    "bench", "browser", "cases", "drills", "example", "histories", "migrations", "plans", "pooler", "scenarios",
    "shell", "versions", "admin/test_escaping.py", "admin/test_groups_at_size.py", "admin/test_job_lists_at_size.py",
    "admin/test_lists_at_size.py", "admin/test_paging.py", "admin/test_verb_permissions.py",
    "domain/test_recurrence.py", "domain/test_year_of_zones.py", "management/test_exits.py",
    "management/test_processes.py", "management/test_reaper.py", "management/test_status_watch.py",
    "management/test_worker.py", "operations/test_scheduling.py", "operations/verbs/test_races.py",
    "store/test_dependency_plans.py", "store/test_group_plans.py", "store/test_operator_plans.py",
    "store/test_partitions.py", "store/test_reorder_plan.py", "store/test_schedule_plans.py",
    "store/test_schedule_races.py", "store/test_settle_races.py", "store/test_waiting_plans.py",
    "store/test_workflow_plans.py",
    "worker/test_alerts.py", "worker/test_b063_time_outs.py", "worker/test_breakers.py", "worker/test_bulk_job.py",
    "worker/test_child_stops.py", "worker/test_children.py", "worker/test_chunks.py", "worker/test_event_loop_stops.py",
    "worker/test_group_job.py", "worker/test_leases.py", "worker/test_local_orders.py", "worker/test_lost_claims.py",
    "worker/test_orders.py", "worker/test_outage.py", "worker/test_progress.py", "worker/test_recycling.py",
    "worker/test_renewals.py", "worker/test_steps.py", "worker/test_timeouts.py",
}  # fmt: skip


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--claims", type=Path, help="a folder that runs beside each other share: see tools/halves.py")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark the slow tests, unless the command line names what to run."""
    if config.args_source is pytest.Config.ArgsSource.TESTPATHS:
        mark_slow(items)


def mark_slow(items: list[pytest.Item]) -> None:
    for item in items:
        path = item.path.relative_to(Path(__file__).parent)
        if SLOW & {path.parts[0], path.as_posix()}:
            item.add_marker(pytest.mark.slow)


#: Files of tests, and whether they are run here.
MINE = pytest.StashKey[dict[Path, bool]]()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Pass over a file that another run has begun."""
    if (folder := item.config.getoption("--claims")) is None:
        return None
    mine = item.config.stash.setdefault(MINE, {})
    if item.path not in mine:
        mine[item.path] = claim(folder / "-".join(item.path.parts[1:]))
    if mine[item.path]:
        return None
    # the folder of this file may still be set up, for the test before expected this one to come next
    item.session._setupstate.teardown_exact(nextitem)
    return True


def claim(path: Path) -> bool:
    try:
        path.touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


@pytest.fixture(scope="session")
def django_db_modify_db_settings(django_db_modify_db_settings_parallel_suffix: None) -> Iterator[None]:
    """Give each of several test runs at the same time a database of its own: test_pgbroker, test_pgbroker_2, …"""
    LOCKS.mkdir(exist_ok=True)
    settings = connections["default"].settings_dict
    name = settings["TEST"]["NAME"] or f"test_{settings['NAME']}"
    free, lock = first_free(name)
    settings["TEST"]["NAME"] = free
    with lock:
        yield
        # The database is dropped before this fixture ends, so the name is free again.


def first_free(name: str) -> tuple[str, IO[str]]:
    for number in count(1):
        candidate = name if number == 1 else f"{name}_{number}"
        lock = (LOCKS / f"{candidate}.lock").open("w")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            lock.close()
        else:
            return candidate, lock
    raise AssertionError("unreachable")
