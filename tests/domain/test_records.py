"""The records passed between layers are immutable and picklable, and their field order matters."""

import pickle

import pytest

from django_pgbroker.domain.records import ClaimedJob, ErrorRecord, Verdict
from django_pgbroker.domain.states import JobState, Outcome


def test_result_record_is_immutable():
    verdict = Verdict(1, 2, Outcome.COMPLETED, JobState.COMPLETED)
    with pytest.raises(AttributeError):
        verdict.result = "{}"
    assert verdict._replace(result="{}").result == "{}"
    assert verdict.result is None


def test_results_and_claims_sort_by_job_id_first():
    """Rows are locked in ID order, so batches are sorted by ID."""
    assert (Verdict._fields[:2], ClaimedJob._fields[:2]) == (("job_id", "lease_token"), ("id", "lease_token"))


def test_result_record_is_picklable():
    verdict = Verdict(1, 2, Outcome.FAILED, JobState.DEAD, error=ErrorRecord("a.B", "m", "t", -1), reason="r")
    assert pickle.loads(pickle.dumps(verdict)) == verdict
