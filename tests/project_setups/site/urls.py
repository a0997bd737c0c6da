"""One view for each step of the scenario. A view gets the request's JSON as keywords, and returns JSON."""

import json
from contextlib import ExitStack, nullcontext

from django.conf import settings
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.http import JsonResponse
from django.urls import include, path

from django_pgbroker import jobs_for, purge_queue, redrive_jobs
from django_pgbroker.models import ArchivedJob, DeadLetter, Job
from tests.project_setups.sessions import read_session
from tests.project_setups.site import jobs, setups, tasks

urlpatterns = []

if settings.SETUP in {"silk", "debug_toolbar"}:
    urlpatterns.append(path("tool/", include(f"{settings.SETUP}.urls")))


def step(function):
    def view(request):
        return JsonResponse(function(**json.loads(request.body)), safe=False)

    urlpatterns.append(path(function.__name__, view))
    return function


def send(task, *args):
    """Return the ID of the task's job."""
    [handle] = jobs_for(f"celery:{task.delay(*args).id}")
    return handle.id


@step
def enqueue(prefix, ending):
    """Return each job's ID by the name in its arguments. Without an ``ending``, there is no transaction."""
    with transaction.atomic() if ending else nullcontext():
        keyed = jobs.save.using(tags=[prefix], idempotency_key=prefix)
        ids = {
            "job": jobs.save.enqueue(f"{prefix} job").id,
            "atomic": jobs.save_atomically.enqueue(f"{prefix} atomic").id,
            "keyed": keyed.enqueue(f"{prefix} keyed").id,
            "parent": send(tasks.save, f"{prefix} parent", True),
            **{f"task {number}": send(tasks.save, f"{prefix} task {number}") for number in range(3)},
        }
        assert keyed.enqueue(f"{prefix} keyed").id == ids["keyed"]
        assert [each.id for each in jobs_for(prefix)] == [ids["keyed"]]
        if ending == "rollback":
            transaction.set_rollback(True)
    return {f"{prefix} {name}": job_id for name, job_id in ids.items()}


@step
def enqueue_failing():
    return {"failing job": jobs.fail.enqueue("failing job").id, "failing task": send(tasks.fail, "failing task")}


@step
def fix_and_redrive(ids):
    with transaction.atomic():
        for name in ids:
            Group.objects.create(name=f"fix of {name}")
    return redrive_jobs(list(ids.values()), actor="ada").changed


@step
def enqueue_unserved():
    return jobs.save.using(queue="unserved").enqueue("unserved").id


@step
def purge():
    return purge_queue("unserved", actor="ada").changed


@step
def read(ids):
    return {
        model.__name__: {
            "count": model.objects.count(),
            "filter": sorted(each.id for each in model.objects.filter(id__in=ids)),
            "iterator": sorted(each.id for each in model.objects.iterator(chunk_size=5)),
        }
        for model in (Job, ArchivedJob, DeadLetter)
    }


@step
def sessions(ignored):
    """Return the state of the site's session, or of every session in Django's pool."""
    if not connection.pool:
        connection.ensure_connection()
        return [read_session(connection.connection, ignored)]
    connection.pool.open(wait=True)
    with ExitStack() as held:
        size = connection.pool.get_stats()["pool_size"]
        return [read_session(held.enter_context(connection.pool.connection()), ignored) for _ in range(size)]


step(setups.is_in_effect)
