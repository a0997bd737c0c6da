"""The ``pgbroker_breakers`` and ``pgbroker_types`` commands."""

import pytest
from django.utils import timezone

from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.models import AuditEntry, Breaker, JobType
from tests.factories import BreakerFactory, JobTypeFactory
from tests.management.commands import MALICIOUS_TEXTS, has_control_characters, make_user, run
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db(transaction=True)

NAME = "type:shop.charge"


@pytest.fixture(autouse=True)
def breaker(broker_database):
    job_type = JobTypeFactory(name="shop.charge")
    return BreakerFactory(name=NAME, job_type_ids=[job_type.pk], window_failures=2, window_successes=3)


def breakers(*arguments, **options):
    return run("pgbroker_breakers", *arguments, **options)


def types(*arguments, **options):
    return run("pgbroker_types", *arguments, **options)


def test_list_shows_state_counts_and_reason():
    [row] = breakers("list").rows
    assert row == [NAME, "closed", "2", "3", "", "", "", ""]
    breakers("open", NAME, "--reason", "maintenance")
    [row] = breakers("list").rows
    assert (row[0], row[1], row[7]) == (NAME, "open", "maintenance")
    assert row[5]
    assert not numbers_in(row[5]), "no probe is scheduled"
    [shown] = breakers("list", "--json").json["breakers"]
    assert (shown["state"], shown["is_tripped"], shown["job_types"]) == ("open", True, ["shop.charge"])


def test_empty_list_prints_a_notice():
    Breaker.objects.all().delete()
    assert breakers("list", terminal=True).is_empty_notice
    assert types("list", "--quarantined", terminal=True).is_empty_notice


def test_show_prints_rules_and_history():
    breakers("open", NAME, "--reason", "maintenance")
    out = breakers("show", NAME).out
    assert any(mentions(line, 5, "50%", "1 min") for line in out.splitlines())
    assert "shop.charge" in out
    [change] = breakers("show", NAME, "--json").json["history"]
    assert (change["from_state"], change["to_state"], change["reason"]) == ("closed", "open", "maintenance")


def test_open_and_close_are_audited_and_repeats_change_nothing():
    assert breakers("open", NAME).status == 0
    assert Breaker.objects.get().state == BreakerState.OPEN
    assert breakers("open", NAME).status == 5
    assert breakers("close", NAME).status == 0
    assert Breaker.objects.get().state == BreakerState.CLOSED
    assert breakers("close", NAME).status == 5
    assert [entry.action for entry in AuditEntry.objects.order_by("id")] == ["breaker.open", "breaker.close"]


def test_dry_run_changes_nothing():
    assert breakers("open", NAME, "--dry-run").status == 0
    assert types("quarantine", "shop.charge", "--dry-run").status == 0
    assert Breaker.objects.get().state == BreakerState.CLOSED
    assert not JobType.objects.get().is_quarantined
    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize(
    "arguments", [("pgbroker_breakers", "show", "type:shop.chrage"), ("pgbroker_breakers", "open", "type:shop.chrage"),
              ("pgbroker_types", "show", "shop.chrage"), ("pgbroker_types", "quarantine", "shop.chrage")],
)  # fmt: skip
def test_unknown_name_is_rejected_with_a_suggestion(arguments):
    ran = run(*arguments)
    assert ran.status == 1
    assert "shop.charge'" in ran.error


def test_a_user_without_the_permission_is_refused():
    make_user("ada")
    assert breakers("open", NAME, "--as", "ada").status == 4
    assert types("quarantine", "shop.charge", "--as", "ada").status == 4
    make_user("grace", "trip_breaker", "quarantine_job_type")
    assert breakers("open", NAME, "--as", "grace").status == 0
    assert types("quarantine", "shop.charge", "--as", "grace").status == 0


def test_types_are_quarantined_listed_and_released():
    JobTypeFactory(name="a.plain")
    assert types("quarantine", "shop.charge", "--reason", "it charges twice").status == 0
    assert types("quarantine", "shop.charge").status == 5
    rows = types("list").rows
    assert [row[0] for row in rows] == ["shop.charge", "a.plain"]
    assert (rows[0][3], rows[0][5]) == ("it charges twice", NAME)
    [only] = types("list", "--quarantined", "--json").json["job_types"]
    assert (only["name"], only["is_quarantined"], only["breakers"]) == ("shop.charge", True, [NAME])
    assert "it charges twice" in types("show", "shop.charge").out
    assert types("release", "shop.charge").status == 0
    assert not JobType.objects.get(name="shop.charge").is_quarantined


def test_status_names_open_breakers_and_quarantined_types():
    breakers("open", NAME)
    types("quarantine", "shop.charge")
    out = run("pgbroker_status").out
    assert any(mentions(line, "pgbroker_breakers", NAME) for line in out.splitlines())
    assert any(mentions(line, "pgbroker_types", "shop.charge") for line in out.splitlines())
    shown = run("pgbroker_status", "--json").json
    assert (shown["tripped_breakers"], shown["quarantined_types"]) == ([NAME], ["shop.charge"])


@pytest.mark.parametrize("text", MALICIOUS_TEXTS)
def test_control_characters_are_escaped(text):
    Breaker.objects.update(name=text, state=1, changed_by=text, change_reason=text)
    JobType.objects.update(quarantined_at=timezone.now(), quarantined_by=text, quarantine_reason=text, name=text)
    for terminal in (True, False):
        for ran in (breakers("list", terminal=terminal), types("list", terminal=terminal), run("pgbroker_status")):
            assert ran.status == 0
            assert not has_control_characters(ran.out.replace("\n", ""))
