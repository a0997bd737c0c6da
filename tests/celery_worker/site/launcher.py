"""Start Celery with a settings module that exists only in memory, as some projects' own programs do."""

import os
import runpy
import sys
from types import ModuleType

from celery.__main__ import main

sys.modules["made_up"] = module = ModuleType("made_up")
vars(module).update(runpy.run_module("tests.celery_worker.settings"))
os.environ["DJANGO_SETTINGS_MODULE"] = "made_up"
main()
