"""Every job action in every job state either makes its declared, audited change or changes nothing."""

import pytest

from django_pgbroker.domain.action_report import RefusalKind
from django_pgbroker.domain.actions import ACTIONS
from django_pgbroker.domain.states import JobState, is_legal
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobPayload
from tests.messages import mentions
from tests.operations.job_actions.cases import ACTION_CASES, make_job, state_of

pytestmark = pytest.mark.django_db

#: Actions that declare no job states.
_WITHOUT_STATES = {"job.enqueue", "job.reveal", "job.reencrypt"}

EVERY_ACTION = pytest.mark.parametrize("case", ACTION_CASES, ids=lambda case: case.action.name)
EVERY_STATE = pytest.mark.parametrize("state", JobState, ids=str)


def all_job_rows():
    """Return all job, archived job and payload rows."""
    return [list(model.objects.order_by("pk").values()) for model in (Job, ArchivedJob, JobPayload)]


def test_matrix_covers_every_job_action():
    assert {case.action.name for case in ACTION_CASES} == {
        action.name for action in ACTIONS if action.subject == "job"
    } - _WITHOUT_STATES


@EVERY_ACTION
@EVERY_STATE
def test_action_changes_job_in_applicable_state_and_refuses_others(case, state):
    job_id = make_job(state)
    before = all_job_rows()
    report = case.call(job_id, actor="ada", reason="why", source="command")

    if not case.action.applies_to(state):
        assert (report.changed, report.refused) == (0, 1)
        [refusal] = report.refusals
        assert refusal.kind is (RefusalKind.FINISHED if state.is_finished else RefusalKind.WRONG_STATE)
        assert mentions(refusal.reason, state.label)
        assert all_job_rows() == before
        assert not AuditEntry.objects.exists()
        return

    assert (report.changed, report.refused, report.ids) == (1, 0, (job_id,))
    target = case.target(state)
    assert state_of(job_id) is target
    assert target is state or is_legal(state, target)
    assert all_job_rows() != before
    entry = AuditEntry.objects.get()
    assert (entry.actor, entry.source, entry.action, entry.reason) == ("ada", "command", case.action.name, "why")
    assert (entry.target, entry.count) == ({"jobs": [job_id], "queues": ["default"]}, 1)
    assert entry.before["state"] == state.label
    assert entry.after


@pytest.mark.parametrize(
    "case", [case for case in ACTION_CASES if case.action.filter_states], ids=lambda case: case.action.name
)
def test_unknown_id_is_refused_while_other_jobs_are_changed(case):
    job_id = make_job(min(case.action.states))
    report = case.call([job_id, 4_711_000], actor="ada")
    assert (report.changed, report.refused) == (1, 1)
    assert [(refusal.job_id, refusal.kind) for refusal in report.refusals] == [(4_711_000, RefusalKind.NOT_FOUND)]


@pytest.mark.slow
@EVERY_ACTION
@EVERY_STATE
def test_no_action_changes_a_lease(case, state):
    job_id = make_job(state)
    lease = ("lease_token", "lease_expires_at", "worker_id", "attempt")
    before = Job.objects.filter(pk=job_id).values(*lease).first()
    case.call(job_id, actor="ada")
    after = Job.objects.filter(pk=job_id).values(*lease).first()
    if before and after:
        assert after == before
    elif after:
        assert after == {"lease_token": None, "lease_expires_at": None, "worker_id": None, "attempt": 0}
