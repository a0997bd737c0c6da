"""Celery tasks. Each saves a group with the name that it was given."""

from django.conf import settings

from tests.project_setups.site.app import app
from tests.project_setups.site.jobs import require_fix, save_group
from tests.project_setups.site.setups import package_context, select

if settings.SETUP == "pool":
    select("select 1")  # Open the pool in the worker's main process, before it forks.


@app.task(name="save")
def save(name, has_successor=False):
    with package_context():
        save_group(name)
        if has_successor:
            save.delay(f"successor of {name}")


@app.task(name="fail")
def fail(name):
    with package_context():
        require_fix(name)
        save_group(name)
