"""A process that has Sentry set up as the page on alerting says, and in which jobs fail. Run by ``test_alerts.py``."""

import sys

import django

django.setup()

from django_pgbroker.registry import JobType  # noqa: E402 - after the setup
from django_pgbroker.worker.handlers.executor import Executor  # noqa: E402
from django_pgbroker.worker.handlers.interruption import Interruptible  # noqa: E402
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats  # noqa: E402
from tests.worker.claims import make_claim  # noqa: E402
from tests.worker.links import LooseLink  # noqa: E402


def charge() -> None:
    """Always fails."""
    raise ValueError("no money")


def main(recipe: str, dsn: str) -> None:
    """Fail twice, the second time for good.

    Args:
        recipe: the code of the page.
        dsn: where to send the events.
    """
    scope = {"SENTRY_DSN": dsn}
    exec(recipe, scope)
    directory = Directory({1: JobType("shop.charge", charge)}, {1: "money"})
    executor = Executor(directory, 1000, LooseLink(), HandlerHeartbeats())
    for attempt in (2, 3):
        executor.execute(make_claim(4711, attempt=attempt), Interruptible())
    scope["sentry_sdk"].flush(60)


if __name__ == "__main__":
    main(sys.stdin.read(), sys.argv[1])
