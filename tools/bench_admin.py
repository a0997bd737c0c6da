"""Measure the admin with 10 million archived and 1 million live jobs, beside a plain ModelAdmin on the same tables.

    createdb admin_bench
    DATABASE_URL=postgres:///admin_bench .venv/bin/python -m tools.bench_admin [--tenant NAME] [PAGE ...]

The first run fills the database, which takes about 15 minutes and 8 GB. If you interrupt it, the next run continues.
The exit status is 1 if a page is over its budget.

--tenant measures with row-level security, for staff limited to one tenant (such as tenant5) or to all of them ("*").
It needs a superuser, and creates roles whose names start with admin_bench.
"""

import argparse
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from statistics import median
from typing import Any

import django

os.environ["DJANGO_SETTINGS_MODULE"] = "example_project.settings"
django.setup()

# ruff: noqa: E402
from django.apps import apps
from django.contrib import admin
from django.contrib.auth.models import Permission, User
from django.core.management import call_command
from django.db import connection, transaction
from django.test import Client, override_settings
from django.urls import path

from django_pgbroker.admin.access import is_shared
from django_pgbroker.domain.activity import RANGES
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.statistics import StatSummarizer
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.operations.setup.database_roles import apply_roles
from tests.admin.pages import MODELS
from tests.factories import ScheduleFactory

RUNS = 7
MAX_MILLISECONDS = 100
MAX_ISOLATED_MILLISECONDS = 150
MAX_QUERIES = 15
SHARED_PAGES = [f"{model}/" for model in MODELS if is_shared(apps.get_model("django_pgbroker", model))]

FILTERS = ["queue=3", "queue=20", "job_type=50", "tenant=100", "since=1h", "since=7d&queue=20"]
SEARCHES = ["101", "tag:order:420", "tag:billing"]
#: These are measured, but don't affect the exit status.
UNINDEXED_SEARCHES = ["order_id%3D9999990", "order_id%3D0", "work_7", "refused", "nothing", "work_7+refused"]
PAGES = [
    *[f"?since={since}{queue}" for since in RANGES for queue in ("", "&queue=3")],
    *[f"{model}/" for model in MODELS],
    *[f"job/?state={state.value}{more}" for state in JobState for more in ("", "&queue=3", "&job_type=50")],
    *[f"{model}/?{query}" for model in ("job", "archivedjob", "deadletter") for query in FILTERS],
    *[f"job/?q={search}" for search in SEARCHES],
    *[f"execution/?outcome={outcome}&since={since}" for outcome in (2, 6) for since in ("1h", "7d")],
    *["job/?worker=7", "job/?run_group=10500", "archivedjob/?before=5000000"],
]

plain = admin.AdminSite(name="plain")
plain.register([Job, ArchivedJob], list_display=["id", "state", "created_at"])
urlpatterns = [path("admin/", admin.site.urls), path("plain/", plain.urls)]


def fill() -> None:
    """Create the data, or continue after the last step that an interrupted run finished. The user marks the end."""
    call_command("migrate", verbosity=0)
    if User.objects.filter(username="bench").exists():
        return
    with connection.cursor() as cursor:
        if not Job.objects.exists():
            print("Step 1 of 3: inserting 11 million jobs. This can take ten minutes.", flush=True)
            with transaction.atomic():
                cursor.execute(Path(__file__).with_suffix(".sql").read_text())
                ScheduleFactory.create_batch(200)
        print("Step 2 of 3: summarizing a week of statistics.", flush=True)
        MaintenanceRunner("default", [StatSummarizer], threading.Event(), label="bench").run_once()
        print("Step 3 of 3: vacuuming.", flush=True)
        cursor.execute("vacuum analyze")
    User.objects.create_user("bench", is_staff=True).user_permissions.set(Permission.objects.all())


def tenants_of(user: User) -> str | list[str]:
    return "*" if user.last_name == "*" else [user.last_name]


@contextmanager
def isolated(tenant: str) -> Iterator[None]:
    """Enable row-level security, connect as an operator and limit the benchmark's user to the tenant."""
    User.objects.update(last_name=tenant)
    apply_roles("default", "admin_bench", rls=True)
    connection.cursor().execute("grant all on all tables in schema public to admin_bench_operator")
    connection.settings_dict["OPTIONS"]["assume_role"] = "admin_bench_operator"
    try:
        with override_settings(PGBROKER={"TENANCY": True, "STAFF_TENANTS": f"{__name__}.tenants_of"}):
            yield
    finally:
        del connection.settings_dict["OPTIONS"]["assume_role"]
        connection.close()
        apply_roles("default", rls=False)


def load(client: Client, url: str) -> tuple[float, float, int]:
    """Return the page's database time and total time in milliseconds, and its number of queries."""
    durations = []

    def timed(execute: Callable[..., Any], *args: Any) -> Any:
        started = time.perf_counter()
        try:
            return execute(*args)
        finally:
            durations.append(time.perf_counter() - started)

    # By default, Django opens a connection per request, so PostgreSQL's catalog caches are empty.
    connection.close()
    connection.ensure_connection()
    started = time.perf_counter()
    with connection.execute_wrapper(timed):
        response = client.get(url)
    if response.status_code == 302 and "?e=1" not in response["Location"]:
        return load(client, response["Location"])
    assert response.status_code == 200, (url, response.status_code)
    return sum(durations) * 1000, (time.perf_counter() - started) * 1000, len(durations)


def measure(client: Client, url: str, budget: int) -> bool:
    """Print the page's medians, and return whether it is within the budget."""
    database, total, queries = map(median, zip(*[load(client, url) for _ in range(RUNS)], strict=True))
    is_fast = database < budget and queries <= MAX_QUERIES
    print(f"{database:11.1f} {total:8.0f} {queries:7} {'' if is_fast else 'OVER':4} {url}", flush=True)
    return is_fast


@override_settings(ROOT_URLCONF=__name__, DEBUG=False, ALLOWED_HOSTS=["testserver"])
def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tenant")
    parser.add_argument("pages", nargs="*")
    options = parser.parse_args()
    if connection.settings_dict["NAME"] != "admin_bench":
        sys.exit(__doc__)
    fill()
    client = Client()
    client.force_login(User.objects.get(username="bench"))
    print("database ms total ms queries")
    closed = SHARED_PAGES if options.tenant not in {None, "*"} else []
    pages = options.pages or [page for page in PAGES if page not in closed]
    budget = MAX_ISOLATED_MILLISECONDS if options.tenant else MAX_MILLISECONDS
    with isolated(options.tenant) if options.tenant else nullcontext():
        results = [measure(client, f"/admin/django_pgbroker/{page}", budget) for page in pages]
        for search in () if options.pages else UNINDEXED_SEARCHES:
            measure(client, f"/admin/django_pgbroker/job/?q={search}", budget)
    for model in () if options.pages or options.tenant else ("job", "archivedjob"):
        measure(client, f"/plain/django_pgbroker/{model}/", budget)
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
