"""The log, the doctor and ``pgbroker_jobs show`` explain why a job is parked and how to release it."""

import pytest

from django_pgbroker import Constant, open_breaker, quarantine_job_type
from django_pgbroker.domain.attempt_results import decide_after_child_death
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.maintenance.reclaim import Reclaimer
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.worker.handlers.events import log_outcome
from tests.domain.test_outcomes import claim
from tests.factories import BreakerFactory, JobTypeFactory
from tests.management.commands import jobs, make_job, run_suggested_commands


@pytest.fixture
def run_check(rows):
    return lambda: CHECKS["quarantine"](CheckContext("default", rows.gateway))


@pytest.fixture
def quarantined_job(rows, settings):
    """A job that was put in quarantine when its worker died."""
    settings.PGBROKER = {"QUARANTINE_AFTER_DEATHS": 1}
    job = rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=1)
    for report in Reclaimer().tick(rows.gateway, 10).reports:
        report()
    return job


def park(reason):
    job_type = JobTypeFactory(name="shop.charge")
    return make_job(JobState.PARKED, job_type=job_type, parked_reason=reason, parked_on=-job_type.pk)


def test_the_log_warns_of_a_job_that_killed_its_workers(quarantined_job, rows, caplog):
    [line] = [each for each in caplog.get_records("setup") if each.event == "job.quarantined"]
    assert (line.levelname, line.fields["job"]) == ("WARNING", quarantined_job)
    assert f"manage.py pgbroker_jobs release {quarantined_job}" in line.getMessage()


def test_the_log_warns_of_a_job_that_killed_its_child_processes(caplog):
    result = decide_after_child_death(claim(), "with status 9", 500, Constant(30), quarantine_after=1)
    log_outcome(JobIdentity.unknown(result.job_id), claim(), result)
    [line] = caplog.records
    assert (line.levelname, line.event) == ("WARNING", "job.quarantined")
    assert "with status 9" in line.getMessage()


def test_the_doctor_warns_of_a_job_until_its_remedy_is_followed(quarantined_job, rows, run_check):
    found = run_check()
    assert (found.level, found.figures["jobs"]) == (Level.WARNING, [quarantined_job])
    run_suggested_commands(found.remedy)
    assert (rows.state_of(quarantined_job), run_check().level) == (JobState.PENDING, Level.OK)


def test_the_doctor_warns_of_a_job_type_until_its_remedy_is_followed(rows, run_check):
    job = park(ParkedReason.QUARANTINE)
    quarantine_job_type("shop.charge", actor="ada")
    found = run_check()
    assert (found.level, found.figures["job_types"], found.figures["jobs"]) == (Level.WARNING, ["shop.charge"], [])
    run_suggested_commands(found.remedy)
    assert (rows.state_of(job.pk), run_check().level) == (JobState.PENDING, Level.OK)


def test_show_suggests_releasing_the_job(quarantined_job, rows):
    run_suggested_commands(jobs("show", str(quarantined_job)).out)
    assert rows.state_of(quarantined_job) is JobState.PENDING
    assert jobs("show", str(quarantined_job), "--json").json["parked_by"] == []


def test_show_suggests_releasing_a_quarantined_job_type(rows):
    job = park(ParkedReason.QUARANTINE)
    quarantine_job_type("shop.charge", actor="ada")
    [bar] = jobs("show", str(job.pk), "--json").json["parked_by"]
    assert bar["next_step"] == "manage.py pgbroker_types release shop.charge"
    run_suggested_commands(bar["next_step"])
    assert rows.state_of(job.pk) is JobState.PENDING


def test_show_names_only_the_breaker_that_parked_the_job(run_check):
    job = park(ParkedReason.BREAKER)
    BreakerFactory(name="resource:calm", job_type_ids=[job.job_type_id])
    open_breaker(BreakerFactory(name="resource:bank", job_type_ids=[job.job_type_id]).name, actor="ada")
    open_breaker(BreakerFactory(name="resource:mail", job_type_ids=[]).name, actor="ada")

    out = jobs("show", str(job.pk)).out

    assert [name for name in ("calm", "bank", "mail") if f"resource:{name}" in out] == ["bank"]
    run_suggested_commands(out)
    assert run_check().level is Level.OK
