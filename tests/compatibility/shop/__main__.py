"""Run functions of ``shop.steps`` or ``billing.steps`` in one process: ``python -m shop migrate billing.park``."""

import os
import sys
from importlib import import_module
from pathlib import Path

import django

import django_pgbroker

assert Path(django_pgbroker.__file__).parents[1] == Path(os.environ["PYTHONPATH"].split(os.pathsep)[0])
django.setup()
for step in sys.argv[1:]:
    app, _, name = step.rpartition(".")
    getattr(import_module(f"{app or 'shop'}.steps"), name)()
