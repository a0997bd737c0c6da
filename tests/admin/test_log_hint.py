"""A job's page says how to fill its empty log."""

import pytest
from django.urls import reverse

from tests import factories


@pytest.mark.parametrize(("job_logs", "has_hint"), [("all", True), ("failed_or_long", True), ("off", False)])
def test_an_empty_log_names_the_handler(admin_client, settings, *, job_logs, has_hint):
    settings.PGBROKER = {"JOB_LOGS": job_logs}
    stored = factories.JobFactory(job_type=factories.JobTypeFactory(name="t.quiet"), attempt=1)
    factories.ExecutionFactory(job_id=stored.pk)

    page = admin_client.get(reverse("admin:django_pgbroker_job_change", args=[stored.pk])).text

    assert ("django_pgbroker.JobLogHandler" in page) is has_hint
