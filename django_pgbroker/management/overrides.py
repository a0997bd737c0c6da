"""Support for overriding Django's ``dumpdata``, ``loaddata`` and ``shell`` commands.

Jobs are kept out of fixtures because their rows cannot be loaded safely: the IDs of queues and job types differ between
databases, and ``loaddata`` would set the job sequence back to IDs that archived jobs already have.
"""

from importlib import import_module
from itertools import dropwhile
from pathlib import Path

from django.apps import apps
from django.core.management import BaseCommand, find_commands

APP_LABEL = "django_pgbroker"


def find_overridden_command(name: str) -> type[BaseCommand]:
    """Return the command that Django would use without this app, so that a project's own version keeps working."""
    _, *later_apps = dropwhile(lambda config: config.label != APP_LABEL, apps.get_app_configs())
    package = next(
        (config.name for config in later_apps if name in find_commands(str(Path(config.path) / "management"))),
        "django.core",
    )
    command: type[BaseCommand] = import_module(f"{package}.management.commands.{name}").Command
    return command
