"""Name the positional parameters of a task, also of one that is recorded from another broker."""

from django_pgbroker.contrib.celery.app import find_app, list_all_apps
from django_pgbroker.contrib.celery.job_types import import_tasks
from django_pgbroker.domain.wrappers import inspect_signature


def list_parameters(task_name: str) -> tuple[str, ...]:
    """``send_task()`` can name a task that this project doesn't have, whose parameters are unknown."""
    for app in filter(None, [find_app(), *list_all_apps()]):
        if task_name not in app.tasks:
            import_tasks(app)
        if task := app.tasks.get(task_name):
            parameters = inspect_signature(task.run).parameters.values()
            return tuple(each.name for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD)
    return ()
