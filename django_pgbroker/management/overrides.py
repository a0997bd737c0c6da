"""Support for overriding Django's ``dumpdata``, ``loaddata``, ``flush`` and ``shell`` commands.

Jobs are kept out of fixtures because their rows cannot be loaded safely: their IDs can belong to other jobs in that
database, and a job that has run since the dump would run again.
"""

from contextlib import suppress
from importlib import import_module
from pkgutil import iter_modules

from django.apps import apps
from django.core.management import BaseCommand

APP_LABEL = "django_pgbroker"


def _list_providers(name: str) -> list[str]:
    """Return the packages that have a command. Django uses the first."""
    return [
        config.name
        for config in apps.get_app_configs()
        if any(each.name == name for each in iter_modules([f"{config.path}/management/commands"]))
    ] + ["django.core"]


def _import_command(package: str, name: str) -> type[BaseCommand]:
    command: type[BaseCommand] = import_module(f"{package}.management.commands.{name}").Command
    return command


def find_overridden_command(name: str) -> type[BaseCommand]:
    """Return the command that Django would use without this app, so that a project's own version keeps working."""
    packages = _list_providers(name)
    return _import_command(packages[packages.index(APP_LABEL) + 1], name)


def find_replacing_app(name: str) -> str | None:
    """Return the earlier app whose command Django uses instead of ours, unless that command extends ours."""
    if (first := _list_providers(name)[0]) == APP_LABEL:
        return None
    with suppress(Exception):  # A broken command must not make the system checks fail.
        if issubclass(_import_command(first, name), _import_command(APP_LABEL, name)):
            return None
    return first
