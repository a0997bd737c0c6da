"""Measure the cost of tenant isolation in alternating runs. Usage: DATABASE_URL=... python -m tools.bench_rls

It needs a superuser, and drops its temporary database and roles.
"""

import os
import sys
import time
from collections.abc import Callable
from functools import partial
from statistics import median

import django

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "example_project.settings")
django.setup()

from django.db import connection  # noqa: E402

from django_pgbroker import enqueue, tenant  # noqa: E402
from django_pgbroker.domain.dbroles.declaration import RUNTIME_ROLES  # noqa: E402
from django_pgbroker.operations.setup.database_roles import apply_roles  # noqa: E402
from django_pgbroker.store.gateway import Gateway  # noqa: E402
from example_project.bench.drain import drain_with_workers  # noqa: E402
from example_project.bench.handlers import make_arguments, make_rows  # noqa: E402
from example_project.bench.scratch import JOB_TYPE, scratch_database, settings_for_bench  # noqa: E402
from example_project.bench.worker_process import WorkerConfig  # noqa: E402

PAIRS = 11
PREFIX = f"bench_{os.getpid()}"
JOBS = {"noop": 50_000, "orm": 5_000, "atomic": 5_000}
ENQUEUES = 1_000


def drain(gateway: Gateway, handler: str, is_isolated: bool) -> float:
    apply_roles("default", PREFIX, rls=is_isolated)
    role = f"{PREFIX}_worker" if is_isolated else None
    assignment = WorkerConfig("default", gateway.connection.info.dbname, handler, role=role)
    return drain_with_workers(gateway, assignment, 1, JOBS[handler], lambda _: None)["jobs_per_second"]


def enqueue_singly(is_isolated: bool) -> float:
    apply_roles("default", PREFIX, rls=is_isolated)
    connection.cursor().execute(f"set role {PREFIX}_producer" if is_isolated else "reset role")
    with settings_for_bench(TENANCY=is_isolated), tenant("acme"):
        started = time.perf_counter()
        for _ in range(ENQUEUES):
            enqueue(JOB_TYPE, make_arguments(0))
        seconds = time.perf_counter() - started
    connection.close()
    return ENQUEUES / seconds


def compare(name: str, measure: Callable[[bool], float]) -> None:
    pairs = [(measure(False), measure(True)) for _ in range(PAIRS)]
    ratios = [isolated / plain for plain, isolated in pairs]
    plain, isolated = map(median, zip(*pairs, strict=True))
    sys.stdout.write(
        f"{name}: {isolated:,.0f} jobs/s, plain {plain:,.0f} jobs/s, "
        f"ratio {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})\n"
    )


def main() -> None:
    try:
        with scratch_database("default") as gateway:
            make_rows(gateway)
            apply_roles("default", PREFIX, rls=True)
            connection.cursor().execute(f"grant all on all tables in schema public to {PREFIX}_worker")
            for handler in JOBS:
                compare(f"drain {handler}", partial(drain, gateway, handler))
            compare("enqueue", enqueue_singly)
    finally:
        for role in ("owner", *RUNTIME_ROLES):
            connection.cursor().execute(f"drop role if exists {PREFIX}_{role}")


if __name__ == "__main__":
    main()
