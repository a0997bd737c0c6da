"""Describe the public surface as lines of the form ``<category> <subject> [<fact>]``."""

import argparse
import builtins
import dataclasses
import dis
import enum
import inspect
import pkgutil
import re
import sys
import tomllib
import typing
from importlib import import_module
from io import StringIO
from pathlib import Path

from django.contrib import admin
from django.contrib.auth.models import Permission
from django.core.management import BaseCommand, call_command, get_commands, load_command_class
from django.db import connection
from django.dispatch import Signal

import django_pgbroker
from django_pgbroker import signals
from django_pgbroker.domain import verbs
from django_pgbroker.metrics.catalog import METRICS
from django_pgbroker.urls import app_name, urlpatterns

PACKAGE = "django_pgbroker"

#: Users receive instances of these classes and never construct them.
INTERNAL_CONSTRUCTORS = {
    "Chain", "Chord", "ChunkJob", "DeclaredJob", "EnqueuedJob", "FrozenClock", "Group", "GroupCounts", "GroupProgress",
    "JobContext", "JobRun", "Producer", "RunGroupHandle", "Signature", "Step",
}  # fmt: skip

#: Documented names that are in no ``__all__`` of ``api()``.
OTHER_NAMES = """
admin.jobs_link admin.register_all middleware.tracing.TracingMiddleware worker.handlers.steps.Step
operations.declared_job.DeclaredJob operations.declared_job.Producer
domain.workflows.group_counts.GroupCounts domain.workflows.group_counts.GroupProgress
http.Caller templatetags.pgbroker.job_progress contrib.sentry.PgBrokerIntegration
"""


def describe():
    for category in (
        api, imports, settings, commands, urls, permissions, events, stored_names, checks, metrics, sql, extras,
    ):  # fmt: skip
        for line in category():
            yield f"{category.__name__} {line}"


def api():
    names = [*django_pgbroker.__all__, *OTHER_NAMES.split()]
    for module in ("backend", "middleware", "outbox", "testing"):
        names += (f"{module}.{name}" for name in pkgutil.resolve_name(f"{PACKAGE}.{module}").__all__)
    for name in names:
        module, _, attribute = f"{PACKAGE}.{name}".rpartition(".")
        value = getattr(import_module(module), attribute)
        yield from (members if inspect.isclass(value) else signature)(name, value)
    echo = pkgutil.resolve_name("shop.jobs:echo")
    for name, value in (("@job", echo), ("@job.using()", echo.using())):
        for method in ("enqueue", "aenqueue", "s", "using"):
            yield from signature(f"{name}.{method}", getattr(value, method))
    yield from signature("count_matching", pkgutil.resolve_name(f"{PACKAGE}.operations.job_changes.count_matching"))


def members(name, cls):
    yield name
    if issubclass(cls, enum.Enum):
        yield from (f"{name}.{key} = {member.value}" for key, member in cls.__members__.items())
    if issubclass(cls, BaseException):
        known = vars(builtins) | vars(django_pgbroker)
        yield from (f"{name} extends {key}" for key, base in known.items() if base in cls.__mro__[1:-2])
        if hasattr(cls, "code"):
            yield f"{name}.code = {cls.code}"
    for key in own_names(cls):
        value = getattr(cls, key, None)
        if key == "__init__" and name.rpartition(".")[2] not in INTERNAL_CONSTRUCTORS:
            yield from signature(name, value)
        elif re.fullmatch(r"[^_].*|__(call|or|iter|len|getitem|a?enter|a?exit)__", key):
            is_method = inspect.isfunction(value) or inspect.ismethod(value)
            yield from signature(f"{name}.{key}", value) if is_method else [f"{name}.{key}"]


def own_names(cls):
    """Yield the attributes that the package defines, without those inherited from Python or Django."""
    for base in cls.__mro__:
        if base.__module__.startswith(PACKAGE):
            yield from vars(base)
            yield from inspect.get_annotations(base)
            if inspect.isfunction(init := vars(base).get("__init__")):
                yield from (each.argval for each in dis.get_instructions(init) if each.opname == "STORE_ATTR")


def signature(name, function):
    yield name
    if inspect.iscoroutinefunction(function):
        yield f"{name} async"
    parameters = [each for each in inspect.signature(function).parameters.values() if each.name != "self"]
    for position, each in enumerate(parameters):
        if each.kind is each.VAR_POSITIONAL:
            yield f"{name} position {position} *"
        elif each.kind is each.VAR_KEYWORD:
            if each.annotation is not typing.Never:
                yield f"{name} keyword **"
            if typing.get_origin(each.annotation) is typing.Unpack:
                [options] = typing.get_args(each.annotation)
                yield from (f"{name} keyword {key}" for key in options.__required_keys__ | options.__optional_keys__)
                yield from (f"{name} requires {key}" for key in options.__required_keys__)
        else:
            if each.kind is not each.KEYWORD_ONLY:
                yield f"{name} position {position} {each.name}"
            if each.kind is not each.POSITIONAL_ONLY:
                yield f"{name} keyword {each.name}"
            if each.default is each.empty:
                yield f"{name} requires {each.name}"


def imports():
    """Yield the names in the other modules that the docs import from."""
    for path in (f"{PACKAGE}.admin", f"{PACKAGE}.models"):
        module = pkgutil.resolve_name(path)
        yield from (f"{path}.{name}" for name in module.__all__ if hasattr(module, name))
    for path, module, kind in (("signals", signals, Signal), ("domain.verbs", verbs, type(verbs.REDRIVE_JOB))):
        yield from (f"{PACKAGE}.{path}.{name}" for name, value in vars(module).items() if isinstance(value, kind))


def dataclasses_with(*fields):
    """Find internal dataclasses by their fields, so that they can be moved."""
    modules = [module for name, module in sys.modules.items() if name.startswith(PACKAGE)]
    classes = {value for module in modules for value in vars(module).values() if inspect.isclass(value)}
    return [cls for cls in classes if set(fields) <= set(getattr(cls, "__dataclass_fields__", ()))]


def settings():
    for cls in dataclasses_with("default_queue", "routes"):
        yield from (field.name.upper() for field in dataclasses.fields(cls))
    for cls in dataclasses_with("ageing_seconds", "executor"):
        yield from (f"QUEUES.*.{field.name}" for field in dataclasses.fields(cls))
    for cls in dataclasses_with("weight", "enqueue_rate"):
        yield from (f"TENANTS.*.{field.name}" for field in dataclasses.fields(cls))


def commands():
    inherited = set(BaseCommand().create_parser("", "")._option_string_actions)
    for name, app in get_commands().items():
        if app == PACKAGE:
            yield from arguments(name, load_command_class(app, name).create_parser("", name), inherited)


def arguments(name, parser, inherited):
    yield name
    positionals = [action for action in parser._actions if not action.option_strings]
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for subcommand, subparser in action.choices.items():
                yield from arguments(f"{name}:{subcommand}", subparser, inherited)
        elif action.help != argparse.SUPPRESS and inherited.isdisjoint(action.option_strings):
            labels = action.option_strings or [f"<{positionals.index(action)}>"]
            for label in labels:
                yield f"{name} {label}" + {0: "", "*": " VALUES", "+": " VALUES"}.get(action.nargs, " VALUE")
                yield from (f"{name} {label}={choice}" for choice in action.choices or ())
            if action.required and action.nargs != "*":
                yield f"{name} requires {labels[0]}"


def urls():
    yield from (f"{app_name}:{url.name} {url.pattern}" for url in urlpatterns)
    for model, model_admin in admin.site._registry.items():
        if model._meta.app_label == PACKAGE:
            for url in model_admin.urls:
                if url.name:
                    yield f"{url.name} {model._meta.model_name}/{re.sub('<.*?>', '*', str(url.pattern))}"


def permissions():
    return Permission.objects.filter(content_type__app_label=PACKAGE).values_list("codename", flat=True)


def events():
    """Yield every string literal that looks like an event name. The snapshot keeps the documented ones."""
    return search_source(r'"([a-z_]+\.[a-z_]+)"')


def checks():
    return search_source(rf'"({PACKAGE}\.[EWI]\d+)"')


def search_source(pattern):
    for path in Path(django_pgbroker.__file__).parent.rglob("*.py"):
        yield from re.findall(pattern, path.read_text(encoding="utf-8"))


def metrics():
    for name, metric in METRICS.items():
        yield f"pgbroker_{name} {metric.kind}"
        yield from (f"pgbroker_{name} label {label}" for label in metric.labels.split())


def sql():
    with connection.cursor() as cursor:
        cursor.execute("select pg_get_function_arguments('pgbroker.enqueue'::regproc)")
        for position, parameter in enumerate(cursor.fetchone()[0].split(", ")):
            yield f"pgbroker.enqueue position {position} {parameter}"


def extras():
    project = Path(django_pgbroker.__file__).parents[1] / "pyproject.toml"
    return tomllib.loads(project.read_text())["project"]["optional-dependencies"]


def stored_names():
    """Yield names that reach the database: in audit rows, in error fingerprints and as lock keys."""
    yield from (f"action:{verb.name}" for verb in vars(verbs).values() if isinstance(verb, type(verbs.REDRIVE_JOB)))
    for value in vars(django_pgbroker).values():
        if inspect.isclass(value) and issubclass(value, BaseException):
            yield f"exception:{value.__module__}.{value.__name__}"
    for command in ("pgbroker_reaper", "pgbroker_scheduler"):
        call_command(command, "--once", stdout=(output := StringIO()))
        yield from (f"task:{line.partition(':')[0]}" for line in output.getvalue().splitlines())
