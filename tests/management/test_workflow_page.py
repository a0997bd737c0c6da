"""The commands and the graph in docs/write/workflows.md work as documented."""

import re
import shlex
from datetime import timedelta
from pathlib import Path

import pytest
from django.utils import timezone

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, OnFailure
from django_pgbroker.models import ArchivedJob, Job, RunGroup
from tests import factories
from tests.management.commands import run

PAGE = (Path(__file__).parents[2] / "docs/write/workflows.md").read_text(encoding="utf-8")

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def daily_group(broker_database):
    """The workflow from the page: ``load`` is dead, so ``report`` is on hold."""
    daily = factories.RunGroupFactory(name="daily-2026-11-30", member_count=4, completed_count=1, failed_count=1)
    late = timezone.now() - timedelta(minutes=1)
    factories.RunGroupFactory(name="import-2026-11-30", unsealed=True, seal_by=late)
    names = ("extract", "load", "check", "report", "page_somebody")
    states = (JobState.PENDING, JobState.PENDING, JobState.PENDING, JobState.BLOCKED, JobState.BLOCKED)
    jobs = [
        factories.JobFactory(
            job_type=factories.JobTypeFactory(name=f"shop.{name}"),
            run_group=None if name == "page_somebody" else daily,
            state=state,
        )
        for name, state in zip(names, states, strict=True)
    ]
    extract, load, check, report, page_somebody = jobs
    for job, name in zip(jobs[:4], names, strict=False):
        factories.JobNameFactory(job_id=job.pk, run_group=daily, name=name)
    edges = [
        (load, {"depends_on_job_id": extract.pk, "satisfied": True}),
        (check, {"depends_on_job_id": extract.pk, "satisfied": True}),
        (report, {"depends_on_job_id": load.pk, "on_failure": OnFailure.HOLD, "failed_at": late,
                  "reason": "job 2 (shop.load) is dead"}),
        (report, {"depends_on_job_id": check.pk}),
        (page_somebody, {"depends_on_group": daily, "callback": Callback.FAILED}),
    ]  # fmt: skip
    for child, fields in edges:
        factories.JobDependencyFactory(job_id=child.pk, **fields)
    for job, fields in ((extract, {}), (load, {"dead": True})):
        job.payload.delete()
        number = job.pk
        job.delete()
        factories.ArchivedJobFactory(id=number, job_type=job.job_type, run_group=daily, **fields)
    return daily


def test_documented_commands_succeed_in_order(daily_group):
    commands = re.findall(r"^\$ python manage.py (.*)$", PAGE, re.MULTILINE)
    assert len(commands) == 5

    for line in commands:
        command, *arguments = shlex.split(line)
        ran = run(command, *arguments)
        assert ran.status == 0, (line, ran.error)

    assert not Job.objects.filter(run_group=daily_group).exists()
    assert not RunGroup.objects.filter(sealed_at=None).exists()
    assert set(ArchivedJob.objects.filter(run_group=daily_group).values_list("state", flat=True)) == {
        JobState.COMPLETED,
        JobState.CANCELLED,
    }


def test_documented_graph_matches_the_output(daily_group):
    drawing = re.search(r"\n(extract .*?\n)\$", PAGE, re.DOTALL)

    assert drawing is not None
    assert run("pgbroker_groups", "graph", "daily-2026-11-30").out == drawing[1]
