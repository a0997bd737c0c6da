"""The ``pgbroker_reaper`` command."""

import signal

import pytest
from django.core.management import CommandError, call_command

from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until
from tests.management.processes import manage
from tests.messages import mentioning, mentions, numbers_in

pytestmark = pytest.mark.slow


def test_once_runs_each_task_and_prints_its_count(rows, capsys):
    job = rows.job(rows.queue(), expires_in=-1)
    call_command("pgbroker_reaper", "--once")
    lines = capsys.readouterr().out.splitlines()
    assert [numbers_in(line) for line in lines if line.startswith("expirer:")] == [[1]]
    assert [line.partition(":")[0] for line in lines] == [
        "reclaimer", "expirer", "gatekeeper", "overdue", "partitioner", "presence", "retention",
        "retention_rules", "held_partition_pruner", "history_quotas", "log_pruner", "audit_pruner", "sampler",
        "stat_pruner", "stat_summarizer",
        "unknown_types", "error_grouper", "error_pruner", "blocked_sweeper", "workflow_pruner",
        "group_sealer", "limit_sweeper", "limit_key_pruner", "job_key_pruner",
        "fair_indexer", "reorderer", "reindexer", "frozen_sessions", "alerter", "payload_file_pruner",
    ]  # fmt: skip
    assert rows.state_of(job) is JobState.EXPIRED


def test_once_skips_a_task_that_another_process_is_running(rows, other_gateway, capsys):
    from django_pgbroker.store.maintenance import try_task_lock

    job = rows.job(rows.queue(), expires_in=-1)
    with other_gateway.transaction():
        try_task_lock(other_gateway, "expirer")
        call_command("pgbroker_reaper", "--once")
    [line] = [line for line in capsys.readouterr().out.splitlines() if "expirer" in line]
    assert not numbers_in(line), "a task that did not run has no count"
    assert rows.state_of(job) is JobState.PENDING


def test_an_unknown_database_is_refused_with_the_names_that_exist(broker_database):
    with pytest.raises(CommandError, match=mentioning("elsewhere", "DATABASES", "default")):
        call_command("pgbroker_reaper", "--once", "--database", "elsewhere")


@pytest.mark.parametrize("command", ["pgbroker_worker", "pgbroker_reaper", "pgbroker_scheduler"])
def test_commands_suggest_migrate_on_an_unmigrated_database(command, unmigrated_alias, capsys):
    with pytest.raises(CommandError, match=f"manage.py migrate --database {unmigrated_alias}"):
        call_command(command, "--database", unmigrated_alias)
    assert capsys.readouterr().out == "", "no banner"


@pytest.mark.django_db
@pytest.mark.parametrize("command", ["pgbroker_worker", "pgbroker_reaper", "pgbroker_scheduler"])
def test_commands_reject_a_non_postgresql_database(command, sqlite_alias):
    with pytest.raises(CommandError, match=mentioning(sqlite_alias, "sqlite", "PostgreSQL")):
        call_command(command, "--database", sqlite_alias)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.expects_errors("job.dead")
def test_runs_until_a_signal_and_exits_with_status_zero(rows, number):
    job = rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=3, max_attempts=3)
    with manage("pgbroker_reaper") as process:
        wait_until(lambda: rows.state_of(job) is JobState.DEAD, "the expired lease is reclaimed")
        process.send_signal(number)
        output, _ = process.communicate(timeout=60)
    assert process.returncode == 0, output
    assert mentions(output.splitlines()[0], "reaper", "default", "reclaimer", "expirer")
    assert mentions(output.splitlines()[-1].lower(), "reaper", "stopped")


def test_next_reaper_takes_over_from_a_killed_one(rows):
    with manage("pgbroker_reaper") as process:
        connected = (
            "select 1 from pg_stat_activity"
            " where datname = current_database() and application_name = 'pgbroker maintenance reaper'"
        )
        wait_until(lambda: rows.one(connected), "it is connected")
        process.kill()
        process.communicate(timeout=60)
    job = rows.job(rows.queue(), expires_in=-1)
    with manage("pgbroker_reaper") as process:
        wait_until(lambda: rows.state_of(job) is JobState.EXPIRED, "the next one expires the job")
        process.terminate()
        process.communicate(timeout=60)
