"""Every name in ``documented_names.txt`` exists. The tests of each feature check what the names do."""

import argparse
import dataclasses
import inspect
import pkgutil
import re
import tomllib
import typing
from contextlib import suppress
from functools import cache

import pytest
from django.contrib.auth.models import Permission
from django.core.management import load_command_class
from django.db import connection

from django_pgbroker.conf import Settings
from django_pgbroker.conf.declarations import QueueSettings, TenantSettings
from django_pgbroker.domain.states import Outcome
from django_pgbroker.metrics.catalog import METRICS
from django_pgbroker.urls import urlpatterns
from tests.compatibility.release import ROOT, read_documented_names


def list_python_names(path):
    """Return the keywords that it accepts, and its attributes."""
    value = pkgutil.resolve_name(f"django_pgbroker.{path}")
    names = set(dir(value))
    for base in getattr(value, "__mro__", ()):
        names.update(vars(base), inspect.get_annotations(base))
        if inspect.isfunction(init := vars(base).get("__init__")):
            names.update(init.__code__.co_names)
    with suppress(TypeError, ValueError):  # A module, or an exception without a constructor.
        for each in inspect.signature(value).parameters.values():
            is_typed_dict = typing.get_origin(each.annotation) is typing.Unpack
            names.update(typing.get_args(each.annotation)[0].__annotations__ if is_typed_dict else [each.name])
    return names


def list_settings(subject):
    kind = {"PGBROKER": Settings, "QUEUES": QueueSettings, "TENANTS": TenantSettings}[subject]
    return {each.name.upper() if kind is Settings else each.name for each in dataclasses.fields(kind)}


def list_options(subject):
    command, _, subcommand = subject.partition(":")
    parser = load_command_class("django_pgbroker", command).create_parser("", command)
    if subcommand:
        [choice] = (each for each in parser._actions if isinstance(each, argparse._SubParsersAction))
        parser = choice.choices[subcommand]
    return set(parser._option_string_actions)


@cache
def read_source():
    return "\n".join(path.read_text(encoding="utf-8") for path in ROOT.glob("django_pgbroker/**/*.py"))


def list_strings(prefix):
    return set(re.findall(rf'"{prefix}\.(\w+)"', read_source()))


def list_sql_parameters(function):
    with connection.cursor() as cursor:
        cursor.execute("select proargnames from pg_proc where oid = %s::regproc", [function])
        return set(cursor.fetchone()[0])


FINDERS = {
    "python": list_python_names,
    "setting": list_settings,
    "command": list_options,
    "event": lambda prefix: list_strings(prefix) | ({each.label for each in Outcome} if prefix == "job" else set()),
    "check": list_strings,
    "metric": lambda name: set(METRICS[name.removeprefix("pgbroker_")].labels.split()),
    "permission": lambda app: {each.codename for each in Permission.objects.filter(content_type__app_label=app)},
    "url": lambda _: {each.name for each in urlpatterns},
    "sql": list_sql_parameters,
    "extra": lambda _: set(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]),
}


@pytest.mark.django_db
@pytest.mark.parametrize("kind", sorted({kind for kind, _ in read_documented_names()}))
def test_the_documented_names_exist(kind):
    documented = {subject: names for (each, subject), names in read_documented_names().items() if each == kind}

    missing = {subject: names - FINDERS[kind](subject) for subject, names in documented.items()}

    assert {subject: names for subject, names in missing.items() if names} == {}
