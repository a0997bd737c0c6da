"""``pgbroker_errors``: listing and showing error groups, and the actions on them."""

import re

import pytest
from django.utils import timezone

from django_pgbroker.domain.states import JobState
from django_pgbroker.management.output.error_groups import ERROR_COLUMNS
from django_pgbroker.models import ArchivedJob, AuditEntry, ErrorGroup, Job
from tests import factories
from tests.management.commands import MALICIOUS_TEXTS, has_control_characters, jobs, make_user, run
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db(transaction=True)

HEX = f"{42:016x}"


@pytest.fixture(autouse=True)
def empty(broker_database: None) -> None:
    """Start every test with empty tables."""


def errors(*arguments: str, **options: bool):
    return run("pgbroker_errors", *arguments, **options)


def make(number: int = 42, **fields: object):
    group = factories.ErrorGroupFactory(fingerprint=number, **fields)
    factories.ErrorGroupMemberFactory(fingerprint=number)
    return group


def make_dead(**fields: object):
    return factories.ArchivedJobFactory(dead=True, **fields)


def test_list_shows_error_counts_and_flags():
    make(dead_count=2, muted_at=timezone.now(), note="known")

    ran = errors("list")

    assert ran.out.splitlines()[0].split("\t") == list(ERROR_COLUMNS)
    [row] = ran.rows
    assert row[:7] == [HEX, "CardRefused", "the bank refused card 7", "3", "2", "1", "1"]
    assert row[9] == "muted, noted"


def test_filters_and_pages():
    make(1, dead_count=1), make(2, message="other", muted_at=timezone.now()), make(3)

    def found(*arguments: str):
        return [int(each["fingerprint"], 16) for each in errors("list", "--json", *arguments).json["errors"]]

    assert sorted(found()) == [1, 2, 3]
    assert found("--dead") == [1]
    assert sorted(found("--no-dead")) == [2, 3]
    assert found("--muted") == found("--text", "OTHER") == [2]
    assert found("--queue", "default", "--type", "shop.send_receipt", "--tenant", "default", "--dead") == [1]
    assert found("--since", "1s") == []
    first = errors("list", "--limit", "2")
    position = re.search(r"--after (\S+)", first.error)[1]
    rest = errors("list", "--after", position, "--json").json
    assert len(first.rows) == 2
    assert {row[0] for row in first.rows} | {rest["errors"][0]["fingerprint"]} == {f"{n:016x}" for n in (1, 2, 3)}
    assert rest["next_after"] is None


def test_show_prints_details_and_next_steps():
    make(dead_count=1, note="see the runbook\nask the bank", noted_by="ada")
    dead = make_dead()
    errors("mute", HEX, "--reason", "being fixed")

    ran = errors("show", HEX, terminal=True)

    for arguments in (
        HEX, "shop.payments.CardRefused", "in charge", "see the runbook", "system", "being fixed", str(dead.pk),
        f"manage.py pgbroker_errors redrive {HEX} --dry-run",
        f"manage.py pgbroker_errors unmute {HEX}",
    ):  # fmt: skip
        assert arguments in ran.out
    assert "\terror.mute\t" in errors("show", HEX).out
    shown = errors("show", HEX.upper(), "--json").json
    assert (shown["fingerprint"], shown["dead"], shown["members"][0]["seen"]) == (HEX, 1, 3)
    assert [job["id"] for job in shown["dead_letters"]] == [dead.pk]


def test_commands_suggested_by_show_succeed():
    make(dead_count=1)
    make_dead()
    for arguments in re.findall(r"^  manage.py pgbroker_errors (\w+) (\w+)(.*)$", errors("show", HEX).out, re.M):
        assert errors(arguments[0], arguments[1], *(["--dry-run", "--yes"])).status == 0, arguments


@pytest.mark.parametrize("name", MALICIOUS_TEXTS)
def test_control_characters_are_escaped(name):
    make(message=name, traceback=name, error_class=name, note=name)
    make_dead(error_message=name)
    for arguments in (["list"], ["show", HEX]):
        for is_terminal in (True, False):
            ran = errors(*arguments, terminal=is_terminal)
            assert ran.status == 0
            assert not has_control_characters(ran.out)


def test_unknown_error_group_is_reported():
    for arguments in (["show", HEX], ["mute", HEX], ["note", HEX, "x"]):
        ran = errors(*arguments)
        assert ran.status == 5
        assert ran.code == "error_group_not_found"
        assert HEX in ran.error


@pytest.mark.parametrize("fingerprint_text", ["42", "xyz", "0" * 16, "f" * 16, ""])
def test_invalid_fingerprint_is_rejected(fingerprint_text):
    ran = errors("show", fingerprint_text)
    assert ran.status == 1
    assert mentions(ran.error, repr(fingerprint_text), 16)


def test_mute_and_unmute_are_audited_and_repeats_are_refused():
    make()
    assert mentions(errors("mute", HEX, "--reason", "known", terminal=True).out, HEX)
    again = errors("mute", HEX, "--reason", "known")
    assert (again.status, again.code, HEX in again.error) == (5, "verb_refused", True)
    assert errors("unmute", HEX, "--json").json["changed"] == 1
    assert errors("unmute", HEX).status == 5
    assert [entry.action for entry in AuditEntry.objects.order_by("pk")] == ["error.mute", "error.unmute"]


def test_a_dry_run_mutes_nothing():
    make()
    assert errors("mute", HEX, "--dry-run").rows == [[HEX, "would change", ""]]
    assert ErrorGroup.objects.get().muted_at is None


def test_note_can_be_set_and_cleared():
    make()
    errors("note", HEX, "known")
    assert ErrorGroup.objects.get().note == "known"
    errors("note", HEX, "")
    assert ErrorGroup.objects.get().note is None
    assert errors("note", HEX, "x" * 2_001).status == 1


def test_redrive_affects_only_this_errors_dead_letters():
    make()
    mine, other = [make_dead().pk for _ in range(2)], make_dead(fingerprint=43)

    tried = errors("redrive", HEX, "--dry-run", terminal=True)
    assert numbers_in(tried.out) == [2, *mine]
    ran = errors("redrive", HEX, "--keep-attempts", "--reason", "fixed", "--yes", "--json")

    assert ran.json["ids"] == mine
    assert [job.max_attempts for job in Job.objects.all()] == [4, 4]
    assert ArchivedJob.objects.get() == ArchivedJob(pk=other.pk)
    assert AuditEntry.objects.get().target["filter"] == {"fingerprint": HEX}


def test_rate_limited_redrive_runs_as_a_background_job():
    make()
    make_dead()
    ran = errors("redrive", HEX, "--per-second", "5", "--yes", "--json")
    shown = jobs("show", str(ran.json["background_job_id"]), "--json").json
    assert shown["arguments"]["chosen"] == {"states": ["dead"], "fingerprint": HEX}


def test_discard_affects_only_this_errors_dead_letters():
    make()
    make_dead(), make_dead(fingerprint=43)
    assert errors("discard", HEX, "--reason", "ordered twice", "--yes").status == 0
    assert ArchivedJob.objects.filter(state=JobState.CANCELLED).get().fingerprint == 42


def test_jobs_are_listed_by_fingerprint():
    mine = make_dead()
    make_dead(fingerprint=43)
    assert [job["id"] for job in jobs("list", "--fingerprint", HEX, "--json").json["jobs"]] == [mine.pk]


def test_user_without_permission_is_refused():
    make()
    make_dead()
    make_user("ada", "cancel_job")
    for arguments in (
        ["mute", HEX],
        ["unmute", HEX],
        ["note", HEX, "x"],
        ["redrive", HEX, "--yes"],
        ["discard", HEX, "--yes"],
    ):
        assert errors(*arguments, "--as", "ada").status == 4
    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize(("width", "times"), [(80, 0), (100, 1), (120, 2)])
def test_narrow_terminal_keeps_class_and_message(monkeypatch, width, times):
    make(muted_at=timezone.now(), message="the bank refused card 4711")
    monkeypatch.setenv("COLUMNS", str(width))

    head, line = errors("list", terminal=True).out.splitlines()

    assert max(len(head), len(line)) <= width
    assert line.startswith(f"{HEX}  CardRefused  the bank refused card 4711")
    assert line.endswith("muted")
    assert len(re.findall("(?:first|last) seen", head)) == times
