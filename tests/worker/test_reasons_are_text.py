"""A handler's reason or error message never selects a rule, even if it equals one of the worker's own."""

import pytest

from django_pgbroker import Snooze
from django_pgbroker.domain.attempt_results import decide_overdue, record_error
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.domain.records import OverdueJob
from django_pgbroker.domain.sensitive import WAITING_FOR_KEY
from django_pgbroker.domain.states import WAITING_FOR_CONNECTION, WAITING_FOR_DEPLOY, JobState, OutcomeCause
from django_pgbroker.models import Job
from django_pgbroker.operations.queries.job_detail import read_job
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.claim import claim_one_job
from django_pgbroker.testing import run_jobs

pytestmark = pytest.mark.django_db

PREFIXES = [WAITING_FOR_KEY, WAITING_FOR_DEPLOY, WAITING_FOR_CONNECTION]


@pytest.mark.parametrize("prefix", PREFIXES)
def test_every_snooze_of_a_handler_counts(declare, prefix):
    calls = []

    @declare(max_snoozes=2)
    def snoozes():
        calls.append(1)
        return Snooze(0, reason=f"{prefix}v2") if len(calls) < 10 else None

    handle = snoozes.enqueue()
    run_jobs(raise_errors=False)
    assert (len(calls), handle.status()) == (3, JobState.DEAD)


@pytest.mark.parametrize("prefix", PREFIXES)
def test_a_snoozed_job_is_not_shown_as_postponed_by_its_worker(declare, prefix):
    handle = declare("tests.snoozes")(lambda: Snooze(60, reason=f"{prefix}v2")).enqueue()
    run_jobs()
    detail = read_job(handle.id)
    assert (detail.missing_key, detail.argument_mismatch, detail.connection_error) == (None, None, None)
    assert (detail.job.snoozes, detail.job.is_tracked) == (1, False)


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("cause", "lapses"), [(OutcomeCause.OVERDUE, 1), (OutcomeCause.OTHER, 0)])
def test_only_an_overdue_job_counts_as_lost(declare, gateway, cause, lapses):
    handle = declare("tests.slow")(lambda: None).enqueue()
    with gateway.transaction():
        claim = claim_one_job(gateway, handle.id, 1, 600)
    overdue = decide_overdue(OverdueJob(claim.id, claim.lease_token, 1, 5, 1, "default", "tests.slow", 1), Constant(1))
    error = record_error(TimeoutError(overdue.reason if cause is OutcomeCause.OTHER else "any text"))

    acknowledge_jobs(gateway, [overdue._replace(cause=cause, error=error)])

    assert (overdue.cause, Job.objects.get().lapses) == (OutcomeCause.OVERDUE, lapses)
