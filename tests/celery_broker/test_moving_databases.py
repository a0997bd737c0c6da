"""Tasks move with a second database."""

import pytest
from django.db import transaction

from django_pgbroker.models import Job
from tests.celery_broker.test_moving import OWN, move, queue, redis
from tests.multiple_databases.conftest import jobs_database_name, primaries

__all__ = ["jobs_database_name", "primaries", "queue", "redis"]

pytestmark = pytest.mark.slow


def test_each_task_returns_to_its_database(queue, echo, redis, settings):
    settings.PGBROKER = {"QUEUE_DATABASES": {"reports": "jobs"}}
    echo.delay()
    echo.apply_async(queue="reports")
    with transaction.atomic():  # This one is still on its way to the other database.
        echo.apply_async(queue="reports")

    move(OWN, redis.url, status=3)
    assert (Job.objects.count(), Job.objects.using("jobs").count()) == (1, 0)
    move(redis.url, OWN)
    assert (Job.objects.count(), Job.objects.using("jobs").count()) == (2, 1)
