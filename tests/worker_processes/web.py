"""Settings and URLs for a web server with an in-process worker."""

import os
from importlib import import_module

from django.http import HttpResponse
from django.urls import path

from tests.worker_processes.settings import *  # noqa: F403

ROOT_URLCONF = __name__
ALLOWED_HOSTS = ["127.0.0.1", "testserver"]
MIDDLEWARE = []
DEBUG = "SCENARIO_DEBUG" in os.environ
if DEBUG:
    import_module("pdb")  # Otherwise the import counts towards the job's short timeout.


def enqueue(request):
    from tests.worker_processes.jobs import quick

    return HttpResponse(str(quick.using(queue="later").enqueue().id))


urlpatterns = [path("", enqueue)]
