import os

from tests.django_tasks_backend.api import task


@task(queue_name="mail")
def process_id():
    return os.getpid()


@task(backend="immediate")
def usually_immediate():
    return "redirected"


@task
def crash():
    os._exit(1)
