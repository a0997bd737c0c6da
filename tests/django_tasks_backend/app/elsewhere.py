from tests.django_tasks_backend.api import task


@task
def listed():
    return "listed"
