"""With ``--json``, every action prints exactly one JSON object even if it changes nothing."""

import shlex

import pytest

from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.domain.states import JobState
from django_pgbroker.management.errors import ExitCode
from tests import factories
from tests.management.commands import make_job, make_user, run
from tests.management.test_command_reference import COMMAND_NAMES, parsers_of

pytestmark = pytest.mark.django_db

ERROR = f"{42:016x}"

#: Each of these changes nothing the second time it runs.
UNCHANGED = [
    *(f"jobs {name} 999999" for name in ("cancel", "retry", "run-now", "release", "discard", "clone")),
    "jobs postpone 999999 --until 2h",
    "jobs move 999999 --to mail",
    "jobs priority 999999 --to 5",
    "jobs edit 999999 --arguments {}",
    "redrive 999999",
    *(f"errors {name} {ERROR}" for name in ("mute", "unmute", "quarantine", "release", "redrive", "discard")),
    f"errors note {ERROR} known",
    f"errors mute {7:016x}",
    *(f"queues {name} mail" for name in ("pause", "resume", "purge")),
    "queues set mail --ageing 60 --dry-run",
    "workers drain 999999",
    "workers stop 999999",
    "workers set 999999 --concurrency 2",
    "workers pause-queue mail 999999",
    "workers resume-queue mail 999999",
    "breakers open resource:bank",
    "breakers close resource:bank",
    "types quarantine shop.charge",
    "types release shop.charge",
    *(f"groups {name} daily" for name in ("seal", "cancel", "redrive")),
    "groups cancel missing",
    "signals send paid",
    *(f"schedules {name} hourly" for name in ("enable", "disable", "edit", "delete")),
    "schedules run-now missing",
    "schedules backfill missing --from 2d --to 1d",
]

ARGUMENTS = """--arguments '{"left": 1, "right": 2}'"""

#: These change something whenever they are permitted.
ONLY_DENIED = [
    f"jobs enqueue tests.add {ARGUMENTS}",
    f"schedules create new --job tests.add --every 1h --tz UTC {ARGUMENTS}",
]


@pytest.fixture(autouse=True)
def objects(known_job_types):
    factories.TenantFactory()
    factories.QueueFactory(name="mail", ageing_seconds=60)
    factories.JobTypeFactory(name="shop.charge")
    factories.BreakerFactory(name="resource:bank")
    factories.ErrorGroupFactory(fingerprint=42)
    factories.RunGroupFactory(name="daily")
    definition = {"job": "tests.add", "arguments": {"left": 1, "right": 2}, "every": 3_600, "tz": "UTC"}
    factories.ScheduleFactory(name="hourly", definition=read_schedule(definition).as_json())


def act(line, *options):
    return run(*shlex.split(f"pgbroker_{line}"), "--json", *options)


def changed(ran):
    return ran.json["is_changed" if ran.json["verb"] == "queue.set" else "changed"]


def test_every_action_is_covered():
    for name in COMMAND_NAMES:
        for subcommand, parser in parsers_of(name):
            if parser.get_default("verb"):
                prefix = f"{name.removeprefix('pgbroker_')} {subcommand}".strip()
                assert any(line.startswith(f"{prefix} ") for line in UNCHANGED + ONLY_DENIED), prefix


@pytest.mark.parametrize("line", UNCHANGED)
def test_an_action_that_changes_nothing_prints_json(line):
    first = act(line, "--yes")
    second = act(line, "--yes")

    assert (second.status, changed(second)) == (ExitCode.NOTHING, 0)
    assert second.error
    assert second.json.keys() == first.json.keys()
    assert second.json["verb"] == first.json["verb"]


@pytest.mark.parametrize("line", ["errors unmute " + ERROR, "queues set mail --ageing 7", *ONLY_DENIED])
def test_an_action_that_is_not_permitted_prints_json(line):
    make_user("ada")
    ran = act(line, "--as", "ada")
    assert (ran.status, changed(ran)) == (ExitCode.NOT_PERMITTED, 0)


def test_an_unconfirmed_action_prints_json():
    make_job(JobState.PENDING)
    ran = act("jobs cancel --state pending")
    assert (ran.status, ran.json["verb"], ran.json["changed"]) == (ExitCode.NOT_PERMITTED, "job.cancel", 0)


def test_a_refused_dry_run_prints_its_usual_keys():
    assert act(f"errors unmute {ERROR}", "--dry-run").json["is_dry_run"] is True
    assert act("schedules backfill missing --from 2d --to 1d", "--dry-run").json == {"instants": [], "there_already": 0}
