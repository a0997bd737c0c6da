"""The Tasks framework of the installed Django version."""

from importlib import import_module

import django

PACKAGE = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"
BROKER = "django_pgbroker.backend.PgBrokerBackend"
IMMEDIATE = f"{PACKAGE}.backends.immediate.ImmediateBackend"

task = import_module(PACKAGE).task
task_backends = import_module(PACKAGE).task_backends
signals = import_module(f"{PACKAGE}.signals")
exceptions = import_module(f"{PACKAGE}.exceptions")
