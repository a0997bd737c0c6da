"""Time Django's startup and ``migrate`` with and without django_pgbroker: ``python -m tools.bench_startup``.

``migrate`` needs ``--server``, a PostgreSQL server with JIT and default settings on which you can create databases.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psycopg
from psycopg import sql
from psycopg.conninfo import conninfo_to_dict

SETTINGS = """
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "unused"}}
DATABASES["default"].update(__import__("json").loads(__import__("os").environ.get("BENCH_DATABASE", "{}")))
INSTALLED_APPS += __import__("os").environ["EXTRA_APPS"].split()
"""
URLS = """
from django.urls import include

if __import__("os").environ["OUR_URLS"]:
    urlpatterns.append(path("pgbroker/", include("django_pgbroker.urls")))
"""
MEASURE = """
import sys, time, django
django.setup()
{stage}
print(time.process_time(), sum(name.startswith("django_pgbroker") for name in sys.modules))
"""
#: The code that runs after ``django.setup()``.
STAGES = {
    "django.setup()": "",
    "and the URLconf": "from django.urls import get_resolver; get_resolver().url_patterns",
    "manage.py check": "from django.core.management import call_command; call_command('check')",
}
APPS = "admin_extra_buttons django_pgbroker"
#: For each case, the extra apps and the names that the project's jobs.py imports.
CASES = {
    "startproject": ("", ""),
    "the app": (APPS, ""),
    "and its URLs": (APPS, ""),
    "and one job": (APPS, "job"),
    "with JobContext": (APPS, "job, JobContext"),
    "with enqueue()": (APPS, "job, enqueue"),
}


#: ``migrate`` runs twice on each database.
MIGRATE_STAGES = ("migrate, new database", "migrate, nothing to do")
MIGRATE_CASES = ("startproject", "the app", "and one job")


def prepare(project: Path, case: str) -> dict[str, str]:
    """Create the case's app, and return its environment."""
    apps, names = CASES[case]
    if names:
        app = project / f"shop{list(CASES).index(case)}"
        if not app.exists():
            app.mkdir()
            (app / "jobs.py").write_text(f"from django_pgbroker import {names}\n@job\ndef charge(order_id: int): ...\n")
        apps += f" {app.name}"
    return os.environ | {
        "DJANGO_SETTINGS_MODULE": "mysite.settings",
        "EXTRA_APPS": apps,
        "OUR_URLS": "yes" if case == "and its URLs" else "",
        "PYTHONPATH": str(Path.cwd()),
        "PYTHONDONTWRITEBYTECODE": "",
    }


def measure(project: Path, stage: str, case: str) -> tuple[float, int]:
    script, environment = MEASURE.format(stage=STAGES[stage]), prepare(project, case)
    *_, seconds, modules = subprocess.check_output([sys.executable, "-c", script], cwd=project, env=environment).split()
    return float(seconds), int(modules)


def report(project: Path, stage: str, runs: int) -> None:
    """Compare each case with the bare project at the same stage."""
    # The first round compiles the modules.
    _, *rounds = [{case: measure(project, stage, case) for case in CASES} for _ in range(runs + 1)]
    print(stage)
    for case in CASES:
        seconds = statistics.median(each[case][0] for each in rounds)
        ratio = statistics.median(each[case][0] / each["startproject"][0] for each in rounds)
        print(f"  {case:16} {seconds * 1000:4.0f} ms  {ratio:.2f}x  {rounds[0][case][1]:3} modules")


def measure_migrate(project: Path, server: str, case: str) -> list[float]:
    """Return the elapsed time of each stage, because the server does part of the work."""
    name = f"pgbroker_bench_migrate_{os.getpid()}"
    options = {key: value for key, value in conninfo_to_dict(server).items() if key != "dbname"}
    environment = prepare(project, case) | {"BENCH_DATABASE": json.dumps({"NAME": name, "OPTIONS": options})}
    command, seconds = [sys.executable, "manage.py", "migrate", "--verbosity=0"], []
    with psycopg.connect(server, autocommit=True) as connection:
        connection.execute(sql.SQL("create database {}").format(sql.Identifier(name)))
        try:
            for _ in MIGRATE_STAGES:
                started = time.perf_counter()
                subprocess.run(command, cwd=project, env=environment, check=True)
                seconds.append(time.perf_counter() - started)
        finally:
            connection.execute(sql.SQL("drop database {}").format(sql.Identifier(name)))
    return seconds


def report_migrate(project: Path, server: str, runs: int) -> None:
    with psycopg.connect(server) as connection:
        [(version, has_jit)] = connection.execute("select current_setting('server_version'), pg_jit_available()")
    if not has_jit:
        sys.exit("The server has no JIT, which would flatter the result. Use one that has, such as Debian's.")
    _, *rounds = [{case: measure_migrate(project, server, case) for case in MIGRATE_CASES} for _ in range(runs + 1)]
    for index, stage in enumerate(MIGRATE_STAGES):
        print(f"{stage} (elapsed, PostgreSQL {version})")
        for case in MIGRATE_CASES:
            seconds = statistics.median(each[case][index] for each in rounds)
            ratio = statistics.median(each[case][index] / each["startproject"][index] for each in rounds)
            print(f"  {case:16} {seconds * 1000:4.0f} ms  {ratio:.2f}x")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=21, help="The number of interleaved runs.")
    parser.add_argument("--server", help="Also time migrate, on a server such as postgres://postgres@127.0.0.1/.")
    parser.add_argument("--only-migrate", action="store_true", help="Skip the startup stages.")
    arguments = parser.parse_args()
    if arguments.only_migrate and not arguments.server:
        parser.error("--only-migrate needs --server.")
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([sys.executable, "-m", "django", "startproject", "mysite", folder], check=True)
        with Path(folder, "mysite/settings.py").open("a") as settings:
            settings.write(SETTINGS)
        with Path(folder, "mysite/urls.py").open("a") as urls:
            urls.write(URLS)
        for stage in () if arguments.only_migrate else STAGES:
            report(Path(folder), stage, arguments.runs)
        if arguments.server:
            report_migrate(Path(folder), arguments.server, arguments.runs)


if __name__ == "__main__":
    main()
