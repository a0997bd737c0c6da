"""Run a soak test with mixed jobs, worker kills, a long snapshot and retention, then account for every job.

It uses a scratch database on the bundled PostgreSQL or at DATABASE_URL. It exits with status 1 if a job is lost,
completed twice or left unfinished, or if an error occurs. Missed goals are only reported.
"""

import argparse
import json
import math
import sys
import tempfile
from pathlib import Path

import django
from django.conf import settings
from django.db import Error

from example_project.bench.interrupts import sigterm_interrupts
from example_project.bench.report import BenchError, read_environment
from example_project.bench.scratch import scratch_database
from example_project.settings import DATABASES
from tools.soak.controller import Controller
from tools.soak.database import check_server, read_server_settings
from tools.soak.plan import Plan
from tools.soak.report import Results, render, summarize


def positive(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise ValueError(text)
    return float(text)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.soak", description=__doc__)
    parser.add_argument("--minutes", type=positive, default=30, help="The duration of the load. Defaults to 30.")
    parser.add_argument("--rate", type=positive, help="Enqueue at most this many jobs per second.")
    parser.add_argument("--json", type=Path, metavar="FILE", help="Also write the figures and samples to this file.")
    options = parser.parse_args()
    if options.json:
        options.json.open("a").close()  # Fail now if it cannot be written.
    plan = Plan(options.minutes, options.rate)
    settings.configure(**plan.settings(DATABASES["default"]))
    django.setup()
    with sigterm_interrupts(), scratch_database("default") as gateway:
        results = Results(server={**read_environment(gateway), **read_server_settings(gateway)})
        check_server(results.server)
        folder = Path(tempfile.mkdtemp(prefix="pgbroker-soak-"))
        print(f"Writing samples, logs and the report to {folder}", flush=True)
        Controller(plan, folder, results).run()
        # Report before the database is dropped, which can fail.
        report = summarize(plan, results)
        try:
            for path in filter(None, (folder / "report.json", options.json)):
                path.write_text(json.dumps(report, indent=2) + "\n")
        finally:
            print(render(report), flush=True)
    return 0 if results.has_passed else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchError, Error, OSError) as error:
        sys.exit(f"soak: {error}")
