"""Retention in a database other than the default one."""

from django.db import connections

from django_pgbroker.models import ArchivedJob
from tests.maintenance.test_retention import INSERT_ARCHIVED
from tests.management.commands import run
from tests.retention.hooks import COPIED, COPY


def test_the_hook_and_quotas_use_the_given_database(settings):
    settings.PGBROKER = {
        **settings.PGBROKER, "RETENTION": {"before_drop": COPY}, "TENANTS": {"*": {"max_history_jobs": 1}},
    }  # fmt: skip
    COPIED.clear()
    with connections["jobs"].cursor() as cursor:
        cursor.execute(
            "select pgbroker.create_partition('archived_job_finished', 'archived_job_finished_1',"
            " now() - interval '120 days', now() - interval '95 days')"
        )
        cursor.execute(INSERT_ARCHIVED, [10, 2, 100])
        cursor.execute(INSERT_ARCHIVED.replace("select n,", "select n + 2,"), [10, 2, 5])
    assert run("pgbroker_retention", "--database", "jobs").status == 0
    assert COPIED == {"pgbroker.archived_job_finished": [1, 2]}
    assert [each.id for each in ArchivedJob.objects.using("jobs")] == [4]
