"""A job's page says how to get the INFO messages that the project's levels turn off."""

import logging

import pytest
from django.urls import reverse

from django_pgbroker import job
from django_pgbroker.registry import registry
from tests import factories


@pytest.mark.parametrize(
    ("level", "job_logs", "has_hint"),
    [(logging.WARNING, "all", True), (logging.INFO, "all", False), (logging.WARNING, "off", False)],
)
def test_the_hint_is_shown_until_the_level_is_set(admin_client, caplog, settings, *, level, job_logs, has_hint):
    settings.PGBROKER = {"JOB_LOGS": job_logs}
    caplog.set_level(level, __name__)
    registry.find("t.quiet") or job("t.quiet")(lambda: None)
    stored = factories.JobFactory(job_type=factories.JobTypeFactory(name="t.quiet"), attempt=1)
    factories.ExecutionFactory(job_id=stored.pk)

    page = admin_client.get(reverse("admin:django_pgbroker_job_change", args=[stored.pk])).text

    assert ("LOGGING" in page) is has_hint
