"""Job handlers. Each saves a group with the name that it was given."""

from django.contrib.auth.models import Group

from django_pgbroker import job
from tests.project_setups.site.setups import select


class NotFixedError(Exception):
    """The failure that the scenario expects."""


def save_group(name):
    """Query often enough for two processes that share a connection to read each other's results."""
    for number in range(20):
        assert select("select %s::text", f"{name} {number}") == f"{name} {number}"
    Group.objects.create(name=name)


def require_fix(name):
    if not Group.objects.filter(name=f"fix of {name}").exists():
        raise NotFixedError(name)


@job("site.save", queue="jobs", max_attempts=1)
def save(name):
    save_group(name)


@job("site.save_atomically", queue="jobs", max_attempts=1, atomic=True)
def save_atomically(name):
    save_group(name)
    save.enqueue(f"successor of {name}")


@job("site.fail", queue="jobs", max_attempts=1, atomic=True)
def fail(name):
    save_group(name)  # The failure must roll this back, or the redrive violates a unique constraint.
    require_fix(name)
