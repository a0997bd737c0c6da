"""Settings that load in the supervisor but raise an error in its worker processes."""

import sys

from django.core.exceptions import ImproperlyConfigured

from tests.worker_processes.settings import *  # noqa: F403

if "--process" in sys.argv:
    raise ImproperlyConfigured("broken for worker processes")
