"""An admin detail page and the matching ``show`` command have the same sections and fields."""

import re
from html import unescape
from typing import Any

import pytest
from django.test import Client
from django.utils import timezone

from django_pgbroker.admin.display import NOTHING
from django_pgbroker.domain.states import JobState
from tests import factories
from tests.admin.pages import url_of
from tests.management.commands import run

pytestmark = pytest.mark.django_db


def running_job() -> Any:
    job = factories.JobFactory(running=True, is_tracked=True, run_group=factories.RunGroupFactory())
    factories.JobProgressFactory(job=job)
    factories.JobStepFactory(job_id=job.pk, name="load")
    factories.JobStepFactory(job_id=job.pk, name="")
    factories.ExecutionFactory(failed=True, job_id=job.pk)
    factories.JobLogFactory(job_id=job.pk, is_stack=True)
    factories.JobDependencyFactory(job_id=factories.JobFactory().pk, depends_on_job_id=job.pk)
    return job


def blocked_job() -> Any:
    parent = factories.JobFactory()
    job = factories.JobFactory(state=JobState.BLOCKED, unmet=1)
    factories.JobDependencyFactory(job_id=job.pk, depends_on_job_id=parent.pk)
    return job


def error_group() -> Any:
    now = timezone.now()
    group = factories.ErrorGroupFactory(muted_at=now, muted_by="ada", note="known", noted_at=now, dead_count=1)
    factories.ArchivedJobFactory(dead=True, fingerprint=group.pk)
    return group


def schedule() -> Any:
    return factories.ScheduleRunFactory().schedule


def run_group() -> Any:
    group = factories.RunGroupFactory()
    factories.RunGroupFactory(parent=group)
    factories.JobFactory(run_group=group)
    factories.ArchivedJobFactory(dead=True, run_group=group)
    return group


PAGES = [
    ("job", running_job, "jobs", "{}"),
    ("job", blocked_job, "jobs", "{}"),
    ("archivedjob", lambda: factories.ArchivedJobFactory(result=7), "jobs", "{}"),
    ("deadletter", lambda: factories.ArchivedJobFactory(dead=True), "jobs", "{}"),
    ("errorgroup", error_group, "errors", "{:016x}"),
    ("rungroup", run_group, "groups", "#{}"),
    ("schedule", schedule, "schedules", "#{}"),
]


@pytest.mark.parametrize(("model", "create", "command", "target"), PAGES)
def test_the_admin_and_the_command_show_the_same_fields(operator: Client, model, create, command, target):
    row = create()
    page = unescape(operator.get(url_of(model, row)).content.decode())
    out = run(f"pgbroker_{command}", "show", target.format(row.pk)).out

    in_admin = {
        title: [label.lower() for label, value in re.findall(r"<dt>(.*?)</dt><dd>(.*?)</dd>", body) if value != NOTHING]
        for title, body in re.findall(r"<h2>(.*?)</h2>(.*?)</section>", page[page.index("pgb-detail") :], re.S)
    }
    in_command = {
        title: [label.lower() for label in re.findall(r"^([^\t\n]+)\t[^\t\n]+$", body, re.M)]
        for title, body in re.findall(r"^(\S[^\t\n]*):\n((?:.+\n)*)", out, re.M)
    }
    in_admin.pop("History", None)  # The command prints it only if there are entries.
    in_admin.pop("Log", None)  # It has its own command.
    in_command.pop("Executions", None)  # The admin has them in the timeline.
    in_command.pop("Next steps", None)
    assert any(in_admin.values())
    assert in_command == in_admin


@pytest.mark.parametrize("factory", [factories.JobFactory, factories.ArchivedJobFactory])
def test_show_names_the_run_group_of_a_member(factory):
    job = factory(run_group=factories.RunGroupFactory(name="nightly"))

    assert "\nrun group\tnightly\n" in run("pgbroker_jobs", "show", str(job.pk)).out


@pytest.mark.parametrize(
    ("create", "command", "target", "header"),
    [
        (running_job, "jobs", "{}", "attempt,outcome,started,finished,duration,worker,error"),
        (running_job, "jobs", "{}", "job,type,state,status,on failure,reason"),
        (blocked_job, "jobs", "{}", "dependency,state,status,on failure,deadline,reason"),
        (error_group, "errors", "{:016x}", "job,type,queue,tenant,attempt,finished,error"),
        (run_group, "groups", "#{}", "job,state,type,queue,created,error"),
        (run_group, "groups", "#{}", "id,group,tenant,state,done,members,created,flags,root cause"),
        (schedule, "schedules", "#{}", "due,delay,cause,outcome,created,missed"),
    ],
)
def test_tables_keep_their_released_column_names(create, command, target, header):
    out = run(f"pgbroker_{command}", "show", target.format(create().pk)).out

    assert "\n" + header.replace(",", "\t") in out
