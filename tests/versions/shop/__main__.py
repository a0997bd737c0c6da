"""Run functions of ``shop.steps`` in one process: ``python -m shop migrate populate``."""

import os
import sys
from importlib import import_module
from pathlib import Path

import django

import django_pgbroker

assert Path(django_pgbroker.__file__).parents[1] == Path(os.environ["PYTHONPATH"].split(os.pathsep)[0])
django.setup()
for name in sys.argv[1:]:
    getattr(import_module("shop.steps"), name)()
