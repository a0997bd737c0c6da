"""Celery code under the real database roles and row-level security."""

from contextlib import nullcontext

import pytest

from django_pgbroker import JobState, tenant
from tests.celery_broker.helpers import job_of
from tests.row_level_security.roles import applied_roles, roles

__all__ = ["applied_roles", "roles"]


@pytest.mark.parametrize("name", ["acme", None])
def test_a_producer_revokes_its_task(echo, roles, name):
    with roles.login("producer"), tenant(name) if name else nullcontext():
        result = echo.delay()
        result.revoke()

    assert (result.state, job_of(result).status()) == ("REVOKED", JobState.CANCELLED)
