"""Commands escape stored text, and reject huge or deeply nested arguments with a short message."""

import re
from contextlib import suppress

import pytest
from django.core.management import call_command

from tests.admin.test_escaping import make_rows_with_text
from tests.management.commands import run
from tests.messages import mentions
from tests.test_log_escaping import ESCAPED, HOSTILE, assert_is_only_text
from tests.worker.handlers import declare
from tests.worker.timing import tolerate_late_heartbeats

__all__ = ["declare", "tolerate_late_heartbeats"]

pytestmark = pytest.mark.usefixtures("broker_database")


def test_no_command_prints_the_control_characters_of_stored_text():
    rows = make_rows_with_text(HOSTILE)
    job, dead, group = rows["job"].pk, rows["deadletter"].pk, f"#{rows['rungroup'].pk}"
    lines = [
        ["status"],
        ["audit"],
        *([name, "list"] for name in ("jobs", "errors", "queues", "workers", "breakers", "types")),
        *([name, "list"] for name in ("groups", "signals", "schedules")),
        ["jobs", "show", job],
        ["jobs", "show", dead],
        ["jobs", "cancel", job, "--dry-run"],
        ["jobs", "cancel", dead],
        ["errors", "show", f"{rows['errorgroup'].pk:016x}"],
        ["groups", "show", group],
        ["groups", "graph", group],
        ["groups", "cancel", group, "--dry-run", "--reason", "test"],
        ["schedules", "show", f"#{rows['schedule'].pk}"],
        ["schedules", "show", f"#{rows['removed'].pk}"],
        ["schedules", "enable", f"#{rows['removed'].pk}"],
        ["breakers", "show", HOSTILE],
        ["queues", "resume", HOSTILE],
        ["workers", "drain", rows["worker"].pk, "--dry-run"],
    ]

    for command, *arguments in lines:
        for options, terminal in (([], True), ([], False), (["--json"], False)):
            ran = run(f"pgbroker_{command}", *map(str, arguments), *options, terminal=terminal)
            assert not ran.error.startswith("Error: "), ran
            assert_is_only_text(re.sub(r"\t|\x1b\[(0|3\d(;1)?|1)m", "", f"{ran.out}\n{ran.error}"))


@pytest.mark.parametrize("handler_outcome", ["raise", "return"])
def test_running_a_job_prints_its_error_result_and_log_as_text(handler_outcome, declare, capsys, caplog):
    @declare(max_attempts=1)
    def hostile(ctx):
        ctx.logger.warning("Got %s", HOSTILE)
        if handler_outcome == "raise":
            raise ValueError(HOSTILE)
        return HOSTILE

    with suppress(SystemExit):
        call_command("pgbroker_run", str(hostile.enqueue().id))

    output = capsys.readouterr().out
    assert r"\u202e" in output
    assert_is_only_text(output)
    assert f"Got {ESCAPED}" in caplog.messages
    assert_is_only_text(re.sub(r"\x1b\[[\d;]+m", "", caplog.text))


@pytest.mark.parametrize(
    "arguments",
    [
        ["pgbroker_jobs", "enqueue", "shop.pack", "--arguments"],
        ["pgbroker_signals", "send", "paid", "--payload"],
        ["pgbroker_schedules", "create", "nightly", "--arguments"],
        ["pgbroker_schedules", "create", "nightly", "--definition"],
    ],
)
def test_deeply_nested_json_gets_a_short_message(arguments, declare):
    @declare()
    def pack(**arguments): ...

    nested = '{"a":' * 200_000 + "1" + "}" * 200_000
    ran = run(*[pack.name if each == "shop.pack" else each for each in arguments], nested)

    assert ran.status == 1
    assert mentions(ran.error, "nested", 100)
    assert len(ran.error) < 400


@pytest.mark.parametrize("option", ["--database", "--queue", "--tenant"])
def test_a_huge_value_of_a_subcommand_is_not_echoed(option):
    ran = run("pgbroker_jobs", "list", option, "x" * 1_000_000)

    assert ran.status == 1
    assert len(ran.error) < 500
