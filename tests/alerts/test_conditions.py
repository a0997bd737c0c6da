"""Alerts about workers, queues, job types, circuit breakers and schedules."""

import json
import re
from datetime import timedelta

import pytest

from django_pgbroker.domain.alerts.rules import MANY_INTERRUPTIONS, AlertKind
from django_pgbroker.domain.attempt_results import interrupt
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.alerts import Alerter
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS, run_checks
from django_pgbroker.operations.queries.status import read_status
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.statistics import sample_queues
from tests.factories import BreakerFactory
from tests.messages import mentions
from tests.store.jobs import JobRows

pytestmark = pytest.mark.oldest


def test_no_workers_alerts_once_per_outage_and_not_for_a_restart(site):
    site.configure(exclude=[])
    site.add_worker()
    assert site.check() == []
    site.stop_workers()
    site.advance(minutes=1)
    assert site.check() == []
    site.advance(minutes=2)
    [email] = site.check()
    assert "pgbroker_worker" in email.body
    site.advance(hours=2)
    assert site.check() == []

    site.add_worker()
    assert site.check() == []
    site.stop_workers()
    site.advance(minutes=3)
    assert len(site.check()) == 1


def test_a_killed_worker_counts_as_gone(site, rows):
    site.configure(exclude=[])
    rows.worker(silent_for=180)
    assert len(site.check()) == 1


def test_a_starting_process_gives_workers_time_to_register(site, gateway):
    site.configure(exclude=[])
    task = Alerter()
    task.grace.seconds = 3_600
    task.grace.restart()
    assert task.tick(gateway, 100).moved == 0


@pytest.mark.parametrize("state", [JobState.PENDING, JobState.SCHEDULED])
def test_an_export_on_a_queue_without_a_worker(site, rows, admin_client, state):
    site.add_worker()
    for _ in range(3):
        rows.job(rows.queue("exports"), state, job_type_id=rows.job_type("shop.export"), due_in=0)
    assert site.check() == []
    site.advance(minutes=3)
    site.check()
    site.advance(minutes=3)
    assert site.check() == []

    [email] = site.sent
    assert mentions(email.body, "3 jobs", "shop.export", "pgbroker_worker --queues exports")
    [path] = re.findall(r"https://shop\.example(/\S+)", email.body)
    assert "exports" in admin_client.get(path).content.decode()


def test_paused_queues_future_jobs_and_restarts_raise_no_alert(site, rows):
    rows.job(rows.queue("paused"), due_in=-600)
    rows.run("update pgbroker.queue set paused_at = now()")
    rows.job(rows.queue("later"), JobState.SCHEDULED, due_in=600)
    rows.job(rows.queue("default"), due_in=-600)
    rows.worker(stopped_for=60)
    assert site.check() == []


def test_a_condition_that_comes_and_goes_alerts_at_most_hourly(site, rows):
    rows.job(rows.queue(), due_in=-600)
    for _ in range(3):
        site.check()
        site.add_worker()
        site.check()
        site.stop_workers()
        site.advance(minutes=10)
    assert len(site.sent) == 1
    site.advance(minutes=31)
    assert len(site.check()) == 1


def test_status_and_doctor_show_the_queues_that_the_overview_calls_unserved(site, rows, gateway):
    site.add_worker()
    for queue in ("default", "exports"):
        rows.job(rows.queue(queue))
    [queue] = json.loads(site.command("pgbroker_status", "--json"))["unserved_queues"]
    assert (queue["name"], queue["waiting"]) == ("exports", 1)
    assert "--queues exports" in site.command("pgbroker_status")
    finding = run_checks().findings["unserved_queues"]
    assert finding.level is Level.WARNING
    assert "--queues exports" in finding.remedy

    sample_queues(gateway, 10, 0)
    assert [name for name, each in read_status("default").statuses.items() if each.lacks_worker] == ["exports"]


@pytest.mark.parametrize("is_known_elsewhere", [False, True])
def test_a_job_type_that_no_worker_runs(site, rows, is_known_elsewhere):
    site.add_worker()
    if is_known_elsewhere:
        site.add_worker("exports", knows=["shop.export"])
    rows.job(rows.queue(), job_type_id=rows.job_type("shop.export"), due_in=-600)
    assert site.check() == []
    site.advance(minutes=3)
    [email] = site.check()
    assert "shop.export" in email.subject


def test_a_job_type_that_arrives_with_a_rolling_deploy_raises_no_alert(site, rows):
    site.add_worker()
    rows.job(rows.queue(), job_type_id=rows.job_type("shop.export"))
    site.check()
    site.advance(minutes=3)
    site.add_worker(knows=["shop.export"])
    assert site.check() == []


@pytest.mark.parametrize("is_running", [False, True])
def test_a_job_that_shutdowns_keep_interrupting_alerts_once_and_the_doctor_names_it(site, rows, gateway, is_running):
    job_rows = JobRows(rows)
    job_id = job_rows.job()
    site.add_worker()

    def restart_worker():
        [claim] = job_rows.claim(gateway, 1)
        assert not any(acknowledge_jobs(gateway, [interrupt(claim, "any reason")]))

    for _ in range(MANY_INTERRUPTIONS):
        assert site.check() == []
        assert CHECKS["interrupted_jobs"](CheckContext("default", gateway)).level is Level.OK
        restart_worker()
    if is_running:
        job_rows.claim(gateway, 1)

    # A process that has only just started must report it, because it may be replaced within seconds.
    alerter = Alerter()
    alerter.grace.restart()
    assert AlertKind.INTERRUPTED_JOBS in alerter.choose_kinds()
    [email] = site.check()
    assert mentions(email.body, "shop.send_receipt", f"pgbroker_jobs show {job_id}", "--max-requests")
    finding = CHECKS["interrupted_jobs"](CheckContext("default", gateway))
    assert (finding.level, finding.figures) == (Level.WARNING, {"job_types": ["shop.send_receipt"], "jobs": [job_id]})
    site.advance(hours=2)
    assert site.check() == []


def test_a_resumable_job_is_only_reported_when_it_stops_making_progress(rows, gateway):
    job_rows = JobRows(rows)
    job_id = job_rows.job()

    def restart_worker(*, saves_step):
        [claim] = job_rows.claim(gateway, 1)
        if saves_step:
            step = "insert into pgbroker.job_step values (%s, %s, %s, 'null', pgbroker.clock())"
            rows.run(step, job_id, f"step {claim.lease_token}", claim.lease_token)
        acknowledge_jobs(gateway, [interrupt(claim, "any reason")])
        return CHECKS["interrupted_jobs"](CheckContext("default", gateway)).figures["jobs"]

    assert [restart_worker(saves_step=True) for _ in range(5)] == [[]] * 5
    assert [restart_worker(saves_step=False) for _ in range(2)] == [[], [job_id]]


def test_the_count_of_interruptions_does_not_overflow(rows, gateway):
    job_rows = JobRows(rows)
    job_id = job_rows.job()
    rows.run("update pgbroker.job set interruptions = 32767")
    [claim] = job_rows.claim(gateway, 1)
    assert not any(acknowledge_jobs(gateway, [interrupt(claim, "any reason")]))
    assert rows.one("select state from pgbroker.job where id = %s", job_id) == 0


def change_breaker(rows, breaker, from_state, to_state, actor=None):
    rows.run(
        "update pgbroker.breaker set state = %s, changed_at = pgbroker.clock() where id = %s", to_state, breaker.pk
    )
    rows.run(
        "insert into pgbroker.breaker_change (breaker_id, from_state, to_state, actor, reason)"
        " values (%s, %s, %s, %s, '20 of 20 failed')",
        breaker.pk, from_state, to_state, actor,
    )  # fmt: skip


def test_a_breaker_alerts_when_failures_open_it_but_not_for_probes_or_operators(site, rows):
    stripe, manual, brief = (BreakerFactory(name=f"resource:{name}") for name in ("stripe", "manual", "brief"))
    change_breaker(rows, stripe, 0, 1)
    change_breaker(rows, manual, 0, 1, actor="ann")
    change_breaker(rows, brief, 0, 1)
    change_breaker(rows, brief, 2, 0)
    [email] = site.check()
    assert mentions(email.body, "resource:stripe", "resource:brief", "20 of 20 failed")
    assert "resource:manual" not in email.body

    site.advance(hours=2)
    change_breaker(rows, stripe, 2, 1)
    assert site.check() == []


def test_a_scheduler_outage_alerts_once(site, schedules):
    schedule_id = schedules.add("nightly", cron="* * * * *", since=schedules.now - timedelta(minutes=10))
    [email] = site.check()
    assert "nightly" in email.subject
    site.add_worker(knows=[])
    schedules.tick_until_done()
    assert schedules.state(schedule_id, "missed_count")
    site.rows.run("update pgbroker.schedule set is_enabled = false")
    site.configure(exclude=["unknown_type"])
    site.check()
    site.advance(hours=2)
    [email] = site.check()
    assert mentions(email.subject, "Resolved", "nightly")
    site.advance(hours=2)
    assert site.check() == []


@pytest.mark.parametrize(("misfire", "seconds", "emails"), [("run_once", 90, 0), ("skip", 90, 1), ("run_once", 600, 1)])
def test_a_missed_run_alerts_unless_it_was_only_a_little_late(site, schedules, misfire, seconds, emails):
    site.configure(exclude=["no_workers", "unserved_queue"])
    due_at = (schedules.now - timedelta(seconds=seconds)).replace(microsecond=0)
    schedules.add("nightly", at=due_at.isoformat(), since=due_at, misfire=misfire)
    schedules.tick_until_done()
    assert len(site.check()) == emails
    for email in site.sent:
        [command] = re.findall(r"manage\.py pgbroker_schedules show '(.*)'", email.body)
        assert "nightly" in site.command("pgbroker_schedules", "show", command)


@pytest.fixture
def objective(site):
    site.configure({"QUEUES": {"default": {"latency_objective_seconds": 10}}})
    site.add_worker()


def test_a_backlog_that_lasts_misses_the_latency_objective(site, rows, gateway, objective):
    rows.job(rows.queue())
    sample_queues(gateway, 10, 0)
    assert site.check() == []
    site.advance(minutes=3)
    sample_queues(gateway, 10, 0)
    [email] = site.check()
    assert mentions(email.subject, "default", "10 s")


@pytest.mark.parametrize(("minutes", "emails"), [(2, 0), (3, 1)])
def test_late_attempts_miss_the_objective_unless_they_followed_one_restart(site, rows, objective, minutes, emails):
    for _ in range(minutes):
        site.fail(next_state=JobState.SCHEDULED)
        rows.run("update pgbroker.stat_minute set minute = minute - interval '5 minutes', wait_bucket = 20")
    site.check()
    site.advance(minutes=3)
    assert len(site.check()) == emails


@pytest.mark.slow
def test_a_thousand_errors_and_schedules_share_one_email(site, schedules):
    for number in range(1_000):
        schedules.add(f"s{number}", cron="* * * * *", since=schedules.now - timedelta(minutes=10))
        site.rows.job(site.rows.queue())
    site.fail_pending(1_000, range(1, 1_001))
    [email] = site.check()
    assert mentions(email.subject, "1,999")
    site.advance(hours=2)
    assert site.check() == []
