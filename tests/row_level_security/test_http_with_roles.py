"""The HTTP API and progress bars with row-level security and the producer role."""

import pytest

from django_pgbroker import JobState, tenant
from tests.http_api.api import bar, call, enqueue
from tests.http_api.conftest import add, declare

__all__ = ["add", "declare"]


@pytest.fixture
def job_id(roles, add):
    with roles.login("producer"):
        return enqueue("add", {"left": 1}, Idempotency_Key="k").json()["id"]


def test_a_producer_reaches_only_the_jobs_of_the_callers_tenant(roles, job_id):
    with roles.login("producer"):
        with tenant("acme"):
            polls = [bar(job_id)]
        polls.append(bar(job_id, 'tenant="acme"'))

        assert call("GET", f"jobs/{job_id}").json()["state"] == JobState.PENDING.label
        assert call("POST", f"jobs/{job_id}/cancel", token="globex").code == "job_not_found"
        assert call("POST", f"jobs/{job_id}/cancel").code is None
        assert [poll().json()["state"] for poll in polls] == ["cancelled"] * 2
        assert call("POST", f"jobs/{job_id}/retry").code == "not_supported"
    with roles.login("operator"):
        assert call("POST", f"jobs/{job_id}/retry").code is None
