"""Run functions of ``shop.steps`` or ``billing.steps`` in one process: ``python -m shop migrate billing.park``."""

import gc
import os
import sys
from importlib import import_module
from pathlib import Path

import django

import django_pgbroker

assert Path(django_pgbroker.__file__).parents[1] == Path(os.environ["PYTHONPATH"].split(os.pathsep)[0])


def find_step(step):
    app, _, name = step.rpartition(".")
    return getattr(import_module(f"{app or 'shop'}.steps"), name)


# Garbage collection would search the imported modules, both while they load and at exit.
gc.disable()
django.setup()
find_step(sys.argv[1])
gc.freeze()
gc.enable()

for step in sys.argv[1:]:
    find_step(step)()
