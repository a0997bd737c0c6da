"""The ``pgbroker_groups`` command."""

from datetime import timedelta
from itertools import pairwise

import pytest
from django.utils import timezone

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, RunGroup
from tests import factories
from tests.management.commands import MALICIOUS_TEXTS, FakeStdin, has_control_characters, make_job, make_user, run
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def group(broker_database):
    return factories.RunGroupFactory(name="daily", member_count=3, completed_count=1)


def groups(*arguments, **options):
    return run("pgbroker_groups", *arguments, **options)


def blocked(**fields):
    return factories.JobFactory(state=JobState.BLOCKED, unmet=1, **fields)


def wait_for(child, **fields):
    return factories.JobDependencyFactory(job_id=child.pk, **fields)


@pytest.fixture
def diamond(group):
    """A diamond (extract, then load and check, then report), with a callback for the group's failure."""
    extract = factories.JobFactory(run_group=group)
    load, check, report = (blocked(run_group=group) for _ in range(3))
    mail = blocked()
    for job, name in ((extract, "extract"), (load, "load"), (check, "check"), (report, "report")):
        factories.JobNameFactory(job_id=job.pk, run_group=group, name=name)
    wait_for(load, depends_on_job_id=extract.pk, on_failure=OnFailure.HOLD)
    wait_for(check, depends_on_job_id=extract.pk)
    wait_for(report, depends_on_job_id=load.pk)
    wait_for(report, depends_on_job_id=check.pk, failed_at=timezone.now(), reason="job 3 (shop.check) is dead")
    wait_for(mail, depends_on_group=group, callback=Callback.FAILED)
    return group


def test_list_shows_progress_and_supports_filters():
    factories.RunGroupFactory(
        name="hourly", unsealed=True, seal_by=timezone.now() - timedelta(minutes=1), failed_count=1, member_count=1,
        root_cause_id=7,
    )  # fmt: skip

    first, second = groups("list").rows

    assert first[1:5] == ["hourly", "default", "open", "100%"]
    assert numbers_in(first[5]) == [0, 1, 1]
    assert first[7:] == ["overdue", "job 7"]
    assert second[1:5] == ["daily", "default", "open", "33%"]
    assert numbers_in(second[5]) == [1, 3]
    assert [row[1] for row in groups("list", "--overdue").rows] == ["hourly"]
    assert [row[1] for row in groups("list", "--no-unsealed").rows] == ["daily"]
    assert groups("list", "--state", "failed", terminal=True).is_empty_notice
    assert [each["is_overdue"] for each in groups("list", "--json").json["groups"]] == [True, False]


def test_list_is_paged_with_after(group):
    factories.RunGroupFactory(name="hourly")

    ran = groups("list", "--limit", "1", "--json")

    assert (ran.json["next_after"], "--after" in ran.error) == (group.pk + 1, True)
    assert [row[1] for row in groups("list", "--after", str(group.pk + 1)).rows] == ["daily"]


def test_show_prints_members_edges_and_next_steps(diamond):
    factories.ArchivedJobFactory(dead=True, run_group=diamond)
    RunGroup.objects.update(failed_count=1)

    out = groups("show", "daily").out

    assert any(mentions(line, 1, 3, "completed", "dead", "all") for line in out.splitlines())
    assert "1 pending, 3 blocked" in out
    assert "ValueError: no such order" in out
    assert f"manage.py pgbroker_groups redrive '#{diamond.pk}'" in out
    shown = groups("show", f"#{diamond.pk}", "--json").json
    assert shown["open_by_state"] == {"pending": 1, "blocked": 3}
    assert [edge["callback"] for edge in shown["callbacks"]] == ["failed"]
    assert groups("show", "weekly").status == 5


def test_the_graph_is_drawn_with_shared_jobs_once(diamond):
    extract, load, check, report, mail = Job.objects.order_by("pk")

    assert groups("graph", "daily").out.splitlines() == [
        f"extract (job {extract.pk}, shop.send_receipt) pending",
        f"├─ load (job {load.pk}, shop.send_receipt) blocked [waiting, hold on failure]",
        f"│  └─ report (job {report.pk}, shop.send_receipt) blocked [waiting]",
        f"└─ check (job {check.pk}, shop.send_receipt) blocked [waiting]",
        "   └─ report ↑ above [failed, job 3 (shop.check) is dead]",
        f"group daily (#{diamond.pk}, 1 of 3 completed) open",
        f"↓ job {mail.pk} (shop.send_receipt) blocked [on failed, waiting]",
    ]
    plain = groups("graph", "daily", "--ascii").out
    assert plain.isascii()
    assert f"|- load (job {load.pk}," in plain
    assert "report ^ above" in plain
    assert groups("graph", "--job", str(check.pk)).out.splitlines()[0].startswith("extract")
    shown = groups("graph", "daily", "--json").json
    assert (len(shown["nodes"]), len(shown["edges"]), shown["left_out"]) == (6, 5, 0)
    assert groups("graph").status == groups("graph", "daily", "--job", "7").status == 1
    assert groups("graph", "--job", "99").status == 5


def test_graph_of_a_long_chain_fits_80_columns(group):
    jobs = [blocked(run_group=group) for _ in range(150)]
    for parent, child in pairwise(jobs):
        wait_for(child, depends_on_job_id=parent.pk)

    lines = groups("graph", "daily").out.splitlines()

    assert len(lines) == 150
    assert max(map(len, lines)) < 80
    assert lines[-1].startswith("↓ job")


def test_the_graph_draws_groups_within_the_group_and_their_dead_members(group):
    factories.JobFactory(run_group=group)
    inner = factories.RunGroupFactory(name="billing", parent=group, member_count=3, failed_count=2)
    deepest = factories.RunGroupFactory(name="mails", parent=inner, member_count=1)
    dead = [make_job(JobState.DEAD, run_group=inner) for _ in range(2)]
    make_job(JobState.CANCELLED, run_group=inner)

    lines = groups("graph", "daily").out.splitlines()

    top = next(line for line in lines if line.startswith("group daily"))
    below = lines[lines.index(top) + 1 :]
    assert below[0].startswith(f"└─ group billing (#{inner.pk}, 0 of 3 completed, 2 dead) ")
    assert {line.split(" (")[0].split("─ ")[1] for line in below[1:]} == {
        "group mails", *(f"job {job.pk}" for job in dead)
    }  # fmt: skip
    assert all("[member]" in line for line in below)
    edges = groups("graph", "daily", "--json").json["edges"]
    [edge] = [edge for edge in edges if edge["child"] == f"group:{deepest.pk}"]
    assert (edge["parent"], edge["standing"]) == (f"group:{inner.pk}", "member")


def test_graph_shows_whether_each_signal_was_sent(group):
    tenant = group.tenant
    freed, waiting = blocked(run_group=group), blocked(run_group=group)
    wait_for(freed, signal="paid", tenant=tenant, satisfied=True, reason="released by ada: by hand")
    wait_for(waiting, signal="approved", tenant=tenant)
    wait_for(waiting, signal="late", tenant=tenant, failed_at=timezone.now(), reason="no signal by its deadline")
    factories.SignalFactory(name="late", tenant=tenant)

    lines = groups("graph", "daily").out.splitlines()

    assert [line for line in lines if line.startswith("signal")] == [
        "signal approved awaited", "signal late sent", "signal paid not sent",
    ]  # fmt: skip
    [link] = [line for line in lines if f"job {freed.pk}" in line]
    assert link.endswith("blocked [released by ada: by hand]")
    edges = groups("graph", "daily", "--json").json["edges"]
    assert {edge["parent"]: edge["standing"] for edge in edges} == {
        "signal:paid": "released", "signal:approved": "waiting", "signal:late": "failed",
    }  # fmt: skip


def test_open_edges_of_a_finished_job_are_shown_as_not_met(group):
    other = factories.JobFactory(run_group=group)
    gone = make_job(JobState.CANCELLED, run_group=group)
    wait_for(gone, depends_on_job_id=other.pk)

    assert "[not met]" in groups("graph", "daily").out
    assert "waiting" not in groups("graph", "daily").out


def test_large_graph_is_truncated_with_a_count(group):
    RunGroup.objects.update(member_count=250)
    factories.JobFactory.create_batch(250, run_group=group, payload=None)

    lines = groups("graph", "daily").out.splitlines()

    assert len(lines) == 200
    assert mentions(lines[-1], "…", 51)
    assert mentions(groups("graph", "daily", "--ascii").out.splitlines()[-1], "...", 51)


def test_cancel_and_redrive_report_counts_and_are_audited(diamond):
    assert numbers_in(groups("cancel", "daily", "--dry-run", terminal=True).out)[0] == 4
    assert not AuditEntry.objects.exists()
    assert groups("cancel", "daily", "--reason", "wrong data").status == 4, "there is no terminal to prompt on"

    ran = groups("cancel", "daily", "--reason", "wrong data", "--yes")

    assert (ran.status, len(ran.rows)) == (0, 4)
    assert ArchivedJob.objects.filter(state=JobState.CANCELLED, run_group=diamond).count() == 4
    assert groups("cancel", "daily", "--yes").status == 5
    assert groups("redrive", "daily", "--yes", "--json").json["changed"] == 4
    assert set(AuditEntry.objects.values_list("action", "reason")) == {
        ("run_group.cancel", "wrong data"),
        ("job.cancel", "wrong data"),
        ("job.redrive", None),
        ("run_group.redrive", None),
    }
    entry = AuditEntry.objects.get(action="run_group.redrive")
    assert (entry.count, entry.after) == (4, {"jobs": 4})
    assert "run_group.redrive" in groups("show", "daily").out


def test_cancel_prompt_shows_the_number_of_jobs(diamond, monkeypatch):
    monkeypatch.setattr("sys.stdin", FakeStdin("n"))
    ran = groups("cancel", "daily")
    assert (ran.status, numbers_in(ran.error)[0]) == (4, 4)
    monkeypatch.setattr("sys.stdin", FakeStdin("y"))
    assert groups("cancel", "daily").status == 0


def test_cancelling_a_group_without_open_members_only_seals_it(group):
    RunGroup.objects.update(sealed_at=None, member_count=0, completed_count=0)

    ran = groups("cancel", "daily", "--yes", terminal=True)

    assert (ran.status, mentions(ran.out, "daily")) == (0, True)
    group.refresh_from_db()
    assert group.sealed_at is not None


def test_second_seal_changes_nothing():
    RunGroup.objects.update(sealed_at=None)
    assert mentions(groups("seal", "daily", terminal=True).out, "daily")
    assert groups("seal", "daily").status == 5


def test_a_user_without_the_permission_is_refused(diamond):
    make_user("ada")
    for action in ("cancel", "redrive", "seal"):
        assert groups(action, "daily", "--as", "ada", "--yes").status == 4
    make_user("grace", "cancel_run_group")
    assert groups("cancel", "daily", "--as", "grace", "--yes").status == 0


@pytest.mark.parametrize("text", MALICIOUS_TEXTS)
def test_control_characters_are_escaped(diamond, text):
    job = Job.objects.first()
    factories.JobNameFactory(job_id=job.pk, run_group=factories.RunGroupFactory(name="other"), name=text)
    wait_for(job, signal=text, failed_at=timezone.now(), reason=text)
    RunGroup.objects.filter(pk=diamond.pk).update(
        name=text, created_by=text, reason=text, state=GroupState.FAILED, root_cause_id=7
    )
    for terminal in (True, False):
        for arguments in (["list"], ["show", f"#{diamond.pk}"], ["graph", f"#{diamond.pk}"]):
            ran = groups(*arguments, terminal=terminal)
            assert ran.status == 0
            coloured = ran.out.replace("\x1b[", "") if arguments[0] == "graph" and "\x1b" not in text else ran.out
            assert not has_control_characters(coloured.replace("\n", ""))
