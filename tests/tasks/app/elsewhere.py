from tests.tasks.api import task


@task
def listed():
    return "listed"
