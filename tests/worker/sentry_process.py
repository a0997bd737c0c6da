"""A script for ``test_alerts.py`` that sets up Sentry as documented and runs a failing job."""

import sys

import django

django.setup()

from django_pgbroker.registry import JobType  # noqa: E402 - after the setup
from django_pgbroker.worker.handlers.executor import Executor  # noqa: E402
from django_pgbroker.worker.handlers.interruption import Interruptible  # noqa: E402
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats  # noqa: E402
from tests.worker.claims import make_claim  # noqa: E402
from tests.worker.links import FakeLink  # noqa: E402


def charge() -> None:
    raise ValueError("no money")


def main(recipe: str, dsn: str) -> None:
    """Fail a job twice. The second attempt is its last.

    Args:
        recipe: The Sentry setup code from the documentation.
        dsn: Where to send events.
    """
    scope = {"SENTRY_DSN": dsn}
    exec(recipe, scope)
    directory = Directory({1: JobType("shop.charge", charge)}, {1: "money"})
    executor = Executor(directory, 1000, FakeLink(), HandlerHeartbeats())
    for attempt in (2, 3):
        executor.execute(make_claim(4711, attempt=attempt), Interruptible())
    scope["sentry_sdk"].flush(60)


if __name__ == "__main__":
    main(sys.stdin.read(), sys.argv[1])
