"""The ``pgbroker_signals`` command, and dependencies in the output of ``pgbroker_jobs``."""

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import OnFailure
from django_pgbroker.models import AuditEntry, Job, Signal, Tenant
from tests import factories
from tests.management.commands import MALICIOUS_TEXTS, has_control_characters, jobs, make_job, make_user, run
from tests.messages import mentions

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def tenant(broker_database):
    return factories.TenantFactory()


def signals(*arguments, **options):
    return run("pgbroker_signals", *arguments, **options)


def wait_for(signal, tenant, **fields):
    job = factories.JobFactory(state=JobState.BLOCKED, unmet=1)
    factories.JobDependencyFactory(job_id=job.pk, signal=signal, tenant=tenant, **fields)
    return job


def test_awaited_signals_are_listed_with_their_jobs_and_the_nearest_deadline(tenant):
    soon = timezone.now() + timedelta(hours=1)
    wait_for("paid", tenant, deadline_at=soon + timedelta(hours=1))
    wait_for("paid", tenant, deadline_at=soon)
    wait_for("approved", tenant)
    wait_for("over", tenant, satisfied=True)
    factories.SignalFactory(name="sent", tenant=tenant)

    ran = signals("list")

    assert [row[:4] for row in ran.rows] == [
        ["approved", "default", "awaited", "1"],
        ["paid", "default", "awaited", "2"],
        ["sent", "default", "sent", ""],
    ]
    assert ran.rows[1][4] == f"{soon:%Y-%m-%dT%H:%M:%SZ}"
    assert ran.rows[2][6] == "ada"
    assert len(signals("list", "--state", "awaited").rows) == 2
    shown = signals("list", "--state", "sent", "--json").json
    assert ([each["name"] for each in shown["sent"]], shown["awaited"]) == (["sent"], [])


def test_send_unblocks_waiting_jobs_and_is_audited(tenant):
    job = wait_for("paid", tenant)

    assert signals("send", "paid", "--dry-run").rows == [["paid", "would change", ""]]
    assert not Signal.objects.exists()
    ran = signals("send", "paid", "--payload", '{"by": "finance"}', "--reason", "by phone", "--json")

    assert (ran.status, ran.json["verb"], ran.json["changed"]) == (0, "signal.send", 1)
    assert Job.objects.get(pk=job.pk).state == JobState.PENDING
    assert Signal.objects.get().payload == {"by": "finance"}
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.source, entry.reason) == ("signal.send", "command", "by phone")


def test_second_send_reports_the_original_time_and_sender(tenant):
    sent = factories.SignalFactory(name="paid", tenant=tenant, payload=1)

    ran = signals("send", "paid", "--payload", "2")

    assert ran.status == 5
    assert mentions(ran.error, f"{sent.sent_at:%Y-%m-%d %H:%M:%S} UTC", "ada")
    assert Signal.objects.get().payload == 1
    assert not AuditEntry.objects.exists()


def test_unpermitted_or_invalid_send_is_rejected(tenant):
    make_user("ben")
    assert signals("send", "paid", "--as", "ben").status == 4
    unknown = signals("send", "paid", "--tenant", "acme")
    assert (unknown.status, "acme" in unknown.error) == (1, True)
    assert mentions(signals("send", "paid", "--payload", "{").error, "--payload", "JSON")
    assert not Signal.objects.exists()
    assert Tenant.objects.count() == 1


def test_show_prints_dependencies_and_next_steps(tenant):
    # A dependency must have a lower ID than its dependent.
    before = factories.JobFactory()
    Job.objects.filter(pk=before.pk).delete()
    dead = make_job(JobState.DEAD, pk=before.pk)
    job = wait_for("paid order", tenant, deadline_at=timezone.now())
    Job.objects.filter(pk=job.pk).update(unmet=2)
    factories.JobDependencyFactory(
        job_id=job.pk,
        depends_on_job_id=dead.pk,
        on_failure=OnFailure.HOLD,
        failed_at=timezone.now(),
        reason="it is dead",
    )
    after = factories.JobFactory(state=JobState.BLOCKED, unmet=1)
    factories.JobDependencyFactory(job_id=after.pk, depends_on_job_id=job.pk, on_failure=OnFailure.RELEASE)

    text = jobs("show", str(job.pk)).out

    assert any(mentions(line, 2, "paid order", dead.pk, "dead") for line in text.splitlines())
    assert f"job {dead.pk}\tdead\theld\thold\t\tit is dead" in text
    assert "  manage.py pgbroker_signals send 'paid order'\n" in text
    assert f"  manage.py pgbroker_jobs retry {dead.pk}" in text
    assert f"job {after.pk}\t{after.job_type.name}\tblocked\twaiting\trelease" in text
    shown = jobs("show", str(job.pk), "--json").json
    assert [edge["signal"] for edge in shown["waits_for"]] == ["paid order", None]
    assert [edge["job"] for edge in shown["waited_for_by"]] == [after.pk]


def test_the_members_of_a_group_are_listed():
    group = factories.RunGroupFactory(name="daily")
    members = [factories.JobFactory(run_group=group) for _ in range(3)]
    dead = make_job(JobState.DEAD, run_group=group)
    factories.JobFactory()

    page = jobs("list", "--group", "daily", "--limit", "2", "--json").json
    assert [job["id"] for job in page["jobs"]] == [members[2].pk, members[1].pk]
    rest = jobs("list", "--group", f"#{group.pk}", "--after", str(page["next_after"]), "--json").json
    assert [job["id"] for job in rest["jobs"]] == [members[0].pk]
    assert [row[0] for row in jobs("list", "--group", "daily", "--state", "dead").rows] == [str(dead.pk)]
    assert jobs("list", "--group", "daily", "--queue", members[0].queue.name, "--json").json["jobs"]
    assert jobs("list", "--group", "hourly").status == 5


@pytest.mark.parametrize("name", [text for text in MALICIOUS_TEXTS if text.strip()])
def test_control_characters_are_escaped(name, tenant):
    job = wait_for(name, tenant)
    for terminal in (False, True):
        for ran in (signals("list", terminal=terminal), jobs("show", str(job.pk), terminal=terminal)):
            assert ran.status == 0
            assert not has_control_characters(ran.out)


def test_sending_a_signal_that_no_job_awaits_prints_a_warning(tenant):
    wait_for("paid", tenant)

    misspelt, right = signals("send", "payd"), signals("send", "paid")

    assert (misspelt.status, bool(misspelt.error)) == (0, True)
    assert (right.status, right.error) == (0, "")
