"""Saving logs is fenced, and waits for no lock."""

import pytest

from django_pgbroker.domain.job_logs import LogLine
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import JobLog
from django_pgbroker.worker.logs import LogBuffer
from tests import factories
from tests.maintenance.connections import gateway, other_gateway
from tests.worker.claims import make_claim

__all__ = ["gateway", "other_gateway"]


@pytest.fixture
def buffer_for(settings, gateway):
    settings.PGBROKER = {"JOB_LOGS": "all"}

    def buffer_for(job_id, token):
        claim = make_claim(job_id)._replace(lease_token=token)
        buffer = LogBuffer({job_id: claim}.get)
        buffer.add(claim, LogLine(0.0, "INFO", "shop", "text"))
        return buffer

    return buffer_for


@pytest.mark.parametrize(("outcome", "is_saved"), [(Outcome.COMPLETED, True), (Outcome.LOST, False), (None, False)])
@pytest.mark.parametrize("is_live", [True, False])
def test_an_ended_claim_needs_its_own_execution(gateway, buffer_for, outcome, is_saved, is_live):
    job = factories.JobFactory(running=True) if is_live else factories.ArchivedJobFactory()
    if outcome:
        factories.ExecutionFactory(job_id=job.pk, lease_token=5, outcome=outcome)
    buffer_for(job.pk, 5).save(gateway)

    assert list(JobLog.objects.values_list("tenant_id", flat=True)) == [job.tenant_id] * is_saved


@pytest.mark.parametrize("table", ["job", "archived_job"])
@pytest.mark.parametrize("is_erased", [True, False])
def test_a_locked_job_is_tried_again_unless_it_was_erased(gateway, other_gateway, buffer_for, table, is_erased):
    job = factories.JobFactory() if table == "job" else factories.ArchivedJobFactory()
    factories.ExecutionFactory(job_id=job.pk, lease_token=5)
    buffer = buffer_for(job.pk, 5)
    with other_gateway.connection.transaction(force_rollback=not is_erased):
        other_gateway.connection.execute(f"delete from pgbroker.{table} where id = {job.pk}")
        buffer.save(gateway)
        assert not JobLog.objects.exists()
    buffer.save(gateway, is_last=True)

    assert JobLog.objects.exists() is not is_erased
