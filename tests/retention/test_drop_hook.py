"""The hook that runs before a partition is dropped."""

import pytest

from django_pgbroker import models
from django_pgbroker.checks import check_settings
from django_pgbroker.maintenance.retention import PartitionPruner
from django_pgbroker.store.sessions import terminate_frozen_sessions
from tests.management.commands import run
from tests.personal_data.sample_data import hold
from tests.retention import hooks
from tests.retention.history import apply_as_previewed, kept, maintain

pytestmark = pytest.mark.oldest


@pytest.fixture
def job_id(history, shop, copied):
    job = shop.echo.enqueue()
    history.age(200)
    return job.id


def test_a_failing_hook_keeps_the_partition_until_a_retry_succeeds(job_id, copied, caplog, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(hooks, "copy", lambda **_: 1 / 0)
        ran = run("pgbroker_retention")
    assert (ran.status, "before_drop" in ran.error, kept()) == (1, True, {job_id})
    assert any(each.exc_info and each.exc_info[0].__name__ == "ZeroDivisionError" for each in caplog.records)
    maintain()
    assert (kept(), copied) == (set(), {"pgbroker.archived_job_finished": [job_id], "pgbroker.execution": [job_id]})


def test_a_running_hook_blocks_nothing_and_excludes_other_processes(job_id, rows, other_gateway, monkeypatch):
    monkeypatch.setattr("django_pgbroker.store.sessions.FROZEN_SECONDS", 0.0)
    observed = []

    def hook(**_):
        session = "from pg_stat_activity where datname = current_database() and application_name ~ 'before_drop'"
        table_locks = f"select count(*) from pg_locks where relation > 16383 and pid in (select pid {session})"
        observed.append((
            rows.one(f"select backend_xmin is null and backend_xid is null {session}"),
            rows.one(table_locks),
            terminate_frozen_sessions(other_gateway, 10),
            PartitionPruner().tick(other_gateway, 10).moved,
        ))  # fmt: skip

    monkeypatch.setattr(hooks, "copy", hook)
    [report] = maintain(PartitionPruner)
    assert (observed, kept()) == ([(True, 0, [], 0)] * report.moved, set())
    assert PartitionPruner().calls_service


def test_a_hold_placed_while_the_hook_runs_keeps_the_partition(job_id, monkeypatch):
    monkeypatch.setattr(hooks, "copy", lambda **_: hold("default"))
    maintain()
    assert (kept(), models.Execution.objects.count()) == ({job_id}, 1)


@pytest.mark.parametrize("options", [{"before_drop": hooks.COPY}, {"detach": True}])
def test_a_held_partition_stays_whole_until_it_can_be_saved(history, shop, options):
    history.configure(**options)
    ids = {shop.echo.using(tenant=name).enqueue().id for name in ("acme", "globex")}
    history.age(200)
    hold("acme")
    apply_as_previewed()
    assert kept() == ids


@pytest.mark.parametrize("path", ["tests.retention.hooks.missing", "tests.retention.hooks.asynchronous", "os.getpid"])
def test_a_hook_that_cannot_run_fails_the_system_check(settings, path):
    settings.PGBROKER = {"RETENTION": {"before_drop": path}}
    [error] = check_settings(None)
    assert (error.id, path in error.msg) == ("django_pgbroker.E001", True)
