"""The guide to the commands, for ``manage.py help``, the end of each command's ``--help`` and the command reference."""

import re
from textwrap import fill

from django.core.management import ManagementUtility

EVERYDAY_COMMANDS = {
    "pgbroker_worker": "Start a worker to run jobs.",
    "pgbroker_status": "Show queues, workers and schedules.",
    "pgbroker_jobs": "List, inspect, cancel and retry jobs.",
    "pgbroker_redrive": "Return dead letters to their queues.",
    "pgbroker_doctor": "Diagnose the running database and workers.",
}

_CONFUSABLE = {
    "pgbroker_workers": "List and control the running workers.",
    "pgbroker_roles": "Create Django permission groups.",
    "pgbroker_dbroles": "Create PostgreSQL roles.",
    "pgbroker_check": "Test new code against stored jobs before a deploy.",
}
_PURPOSES = EVERYDAY_COMMANDS | _CONFUSABLE

#: Pairs of commands that are easy to confuse.
SIMILAR_COMMANDS = (
    ("pgbroker_worker", "pgbroker_workers"),
    ("pgbroker_roles", "pgbroker_dbroles"),
    ("pgbroker_check", "pgbroker_doctor"),
)


def contrast(pair: tuple[str, str]) -> str:
    return " ".join(f"Use `{name}` to {_PURPOSES[name][0].lower()}{_PURPOSES[name][1:]}" for name in pair)


def write_overview(command: str) -> str:
    """Return the end of a command's help."""
    lines = [f"{fill(contrast(pair))}\n" for pair in SIMILAR_COMMANDS if command in pair]
    lines += ["everyday commands:", *(f"  {name:18}{purpose}" for name, purpose in EVERYDAY_COMMANDS.items())]
    return "\n" + "\n".join(lines) + "\n"


def extend_main_help() -> None:
    """Put the everyday commands first in ``manage.py help``. Django sorts the names and has no hook to change that."""
    original = ManagementUtility.main_help_text

    def main_help_text(self: ManagementUtility, commands_only: bool = False) -> str:
        return re.sub(r"(?m)(?:^    pgbroker_\w+$\n?)+", _describe_commands, original(self, commands_only))

    ManagementUtility.main_help_text = main_help_text  # type: ignore[method-assign]


def _describe_commands(listed: re.Match[str]) -> str:
    names = listed[0].split()
    ordered = dict.fromkeys([*(name for name in EVERYDAY_COMMANDS if name in names), *names])
    return "".join(f"    {name:19}{_PURPOSES.get(name, '')}".rstrip() + "\n" for name in ordered)
