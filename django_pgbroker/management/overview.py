"""The guide to the commands that ends each command's ``--help`` and starts the command reference.

``manage.py help`` only lists names in alphabetical order, and Django has no hook to change that.
"""

from textwrap import fill

EVERYDAY_COMMANDS = {
    "pgbroker_worker": "Run jobs.",
    "pgbroker_status": "Show queues, workers and schedules.",
    "pgbroker_jobs": "List, inspect, cancel and retry jobs.",
    "pgbroker_redrive": "Return dead letters to their queues.",
    "pgbroker_doctor": "Diagnose problems and suggest fixes.",
}

#: Pairs of commands that are easy to confuse, with the purpose of each.
SIMILAR_COMMANDS = (
    {"pgbroker_worker": "starts a worker", "pgbroker_workers": "lists and controls the workers that are running"},
    {"pgbroker_roles": "creates Django permission groups", "pgbroker_dbroles": "creates PostgreSQL roles"},
    {
        "pgbroker_check": "tests new code against stored jobs before a deploy",
        "pgbroker_doctor": "diagnoses the running database and workers",
    },
)


def contrast(pair: dict[str, str]) -> str:
    return " ".join(f"`{name}` {purpose}." for name, purpose in pair.items())


def write_overview(command: str) -> str:
    """Return the end of a command's help."""
    lines = [f"{fill(contrast(pair))}\n" for pair in SIMILAR_COMMANDS if command in pair]
    lines += ["everyday commands:", *(f"  {name:18}{purpose}" for name, purpose in EVERYDAY_COMMANDS.items())]
    return "\n" + "\n".join(lines) + "\n"
