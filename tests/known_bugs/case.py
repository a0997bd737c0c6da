"""The ``Case`` type for the table of bug cases, and the features that some cases still depend on."""

from typing import NamedTuple


class Case(NamedTuple):
    """A bug that another job queue has had.

    Args:
        title: A short description of the bug.
        tests: The tests that cover the bug, or the part of it that can be tested now.
        waits_for: The feature that is needed to test the rest. Empty if the case is fully covered.
    """

    title: str
    tests: tuple[str, ...] = ()
    waits_for: str = ""


SCHEDULES = "recurring schedules"
DEPENDENCIES = "dependencies and run groups"
UNIQUENESS = "unique keys"
OPERATOR = "actions of operators: cancel, redrive, delete"
BULK = "bulk enqueue"
MODES = "an immediate mode beside the database"
PROCESSES = "handlers in child processes"
