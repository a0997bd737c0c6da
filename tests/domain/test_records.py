"""The records passed between layers are immutable and picklable, and their field order matters."""

import pickle

import pytest

from django_pgbroker.domain.records import AttemptResult, ClaimedJob, ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome


def test_result_record_is_immutable():
    result = AttemptResult(1, 2, Outcome.COMPLETED, JobState.COMPLETED)
    with pytest.raises(AttributeError):
        result.result = "{}"
    assert result._replace(result="{}").result == "{}"
    assert result.result is None


def test_results_and_claims_sort_by_job_id_first():
    """Rows are locked in ID order, so batches are sorted by ID."""
    assert (AttemptResult._fields[:2], ClaimedJob._fields[:2]) == (("job_id", "lease_token"), ("id", "lease_token"))


def test_result_record_is_picklable():
    result = AttemptResult(1, 2, Outcome.FAILED, JobState.DEAD, error=ErrorRecord("a.B", "m", "t", -1), reason="r")
    assert pickle.loads(pickle.dumps(result)) == result
