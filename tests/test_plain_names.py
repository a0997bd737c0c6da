"""Users see plain names, and the names that were released keep working."""

from datetime import UTC, datetime

import pytest
from django.core.management import load_command_class
from django.core.management.commands import shell

from django_pgbroker import (
    ActionReport,
    Backfill,
    Linear,
    Refusal,
    RefusalKind,
    cron,
    preview_delays,
    preview_schedule,
    telemetry,
)
from django_pgbroker.domain.workflows.group_counts import GroupCounts
from django_pgbroker.models import Job, RunGroup, Tenant
from example_project.documents.models import Document

FIRST, SECOND = datetime(2030, 1, 1, tzinfo=UTC), datetime(2030, 1, 2, tzinfo=UTC)


@pytest.mark.parametrize(
    ("value", "names"),
    [
        (ActionReport("job.cancel", obstacle="paused"), {"action": "verb", "blocked_reason": "obstacle"}),
        (Refusal(1, RefusalKind.FINISHED, "completed"), {"reason": "why"}),
        (
            Backfill((FIRST, SECOND), (SECOND,), 1),
            {"times": "instants", "created": "made", "existing": "there_already"},
        ),
        (
            GroupCounts(5, 3, 1, culprit_id=7),
            {"root_cause_id": "culprit_id", "finished": "ended", "summary": "sentence"},
        ),
        (RunGroup(culprit_id=7), {"root_cause_id": "culprit_id"}),
        (preview_delays(Linear(5), 1)[0], {"min_seconds": "least_seconds", "max_seconds": "most_seconds"}),
        (preview_schedule(cron("0 7 * * *"), now=FIRST), {"upcoming": "to_come", "description": "words"}),
    ],
    ids=lambda value: type(value).__name__,
)
def test_attributes_have_both_names(value, names):
    for name, released in names.items():
        assert getattr(value, name) == getattr(value, released)
        assert getattr(value, name)


def test_a_renamed_event_keeps_its_released_name_for_handlers_and_searches(caplog):
    telemetry.warning("worker.commit_recovered", "Recovered.", worker=7)

    [record] = caplog.records
    assert (record.event, record.fields) == ("turn.settled", {"worker": 7})
    assert record.getMessage() == "worker.commit_recovered: Recovered. (worker=7 event=turn.settled)"


@pytest.mark.parametrize("order", [1, -1])
def test_the_projects_models_win_in_the_shell(monkeypatch, order):
    monkeypatch.setattr("example_project.documents.models.Tenant", Document, raising=False)
    paths = ["example_project.documents.models.Tenant", *(f"{m.__module__}.{m.__name__}" for m in (Tenant, Job))]
    monkeypatch.setattr(shell.Command, "get_auto_imports", lambda self: paths[::order])

    namespace = load_command_class("django_pgbroker", "shell").get_namespace(verbosity=0)

    assert (namespace["Tenant"], namespace["Job"]) == (Document, Job)
