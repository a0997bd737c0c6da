"""Helpers that run a management command and capture its stdout, stderr and exit status."""

import json
import re
import shlex
from io import StringIO
from typing import Any, NamedTuple

from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission
from django.core.management import CommandError, call_command

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import AuditEntry
from tests import factories

#: Awkward stored names, including control characters that must never reach a terminal.
MALICIOUS_TEXTS = [
    "100%s %d {0}",
    "a'b\"c; drop table job --",
    "\x1b[2J\x1b]0;owned\x07",
    "two\nlines\tand tabs",
    "🦊 ключ",
    "x" * 200,
]


class FakeTerminal(StringIO):
    """An output stream that claims to be a TTY."""

    def isatty(self) -> bool:
        return True


class CommandResult(NamedTuple):
    """The result of running a command."""

    status: int
    out: str
    error: str
    #: The broker error behind a refusal, if there is one.
    cause: Any = None

    @property
    def code(self) -> str | None:
        return getattr(self.cause, "code", None)

    @property
    def is_empty_notice(self) -> bool:
        """Whether the command printed a single line of text instead of a table."""
        return self.status == 0 and re.fullmatch(r"\S+( \S+)+\n", self.out) is not None

    @property
    def rows(self) -> list[list[str]]:
        """The cells of tab-separated output, without the header line."""
        return [line.split("\t") for line in self.out.splitlines()[1:]]

    @property
    def json(self) -> Any:
        return json.loads(self.out)


def run(command: str, *arguments: str, terminal: bool = False) -> CommandResult:
    """Run a command, and turn a ``CommandError`` into an exit status and a message as ``manage.py`` does."""
    out, error = FakeTerminal() if terminal else StringIO(), StringIO()
    try:
        call_command(command, *arguments, stdout=out, stderr=error)
    except CommandError as refusal:
        return CommandResult(refusal.returncode, out.getvalue(), error.getvalue() + str(refusal), refusal.__cause__)
    return CommandResult(0, out.getvalue(), error.getvalue())


def run_suggested_commands(advice: str) -> None:
    """Run every ``manage.py`` command in the text verbatim, except a worker, and check that each succeeds."""
    lines = re.findall(r"manage\.py (.+?)(?:`|[.;](?: |$)|$)", advice, re.MULTILINE)
    assert lines, advice
    for line in lines:
        if line.startswith("pgbroker_worker "):
            continue
        result = run(*shlex.split(line))
        assert result.status == 0, result


def make_user(username: str, *codenames: str) -> Any:
    """Create a user who has only the given django_pgbroker permissions."""
    user = get_user_model().objects.create_user(username)
    permissions = Permission.objects.filter(content_type__app_label="django_pgbroker", codename__in=codenames)
    assert len(permissions) == len(codenames)
    user.user_permissions.set(permissions)
    return user


def audit(**fields: Any) -> Any:
    """Create an audit log entry."""
    given = {"actor": "ada", "source": "code", "action": "job.cancel", "target": {"jobs": [7]}}
    return AuditEntry.objects.create(**given | fields)


def has_control_characters(text: str) -> bool:
    return bool(re.search(r"[^\n\t\x20-\x7e\xa0-\U0010ffff]", text))


def jobs(*arguments: str, terminal: bool = False) -> CommandResult:
    """Run ``pgbroker_jobs``."""
    return run("pgbroker_jobs", *arguments, terminal=terminal)


def make_job(state: JobState, **fields: Any) -> Any:
    """Create a live or archived job in the given state. A scheduled job is waiting for a retry."""
    if state is JobState.SCHEDULED:
        fields = {"attempt": 1, **fields}
    if state is JobState.DEAD:
        return factories.ArchivedJobFactory(dead=True, **fields)
    if state.is_finished:
        return factories.ArchivedJobFactory(state=state, **fields)
    if state is JobState.RUNNING:
        return factories.JobFactory(running=True, **fields)
    return factories.JobFactory(state=state, **fields)


class FakeStdin:
    """A fake interactive stdin that returns the given text."""

    def __init__(self, text: str) -> None:
        self._text = text

    def isatty(self) -> bool:
        return True

    def readline(self, _size: int = -1) -> str:
        return self._text

    read = readline
