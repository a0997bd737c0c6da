"""Compare the CPU time of ``django.setup()`` with and without django_pgbroker: ``python -m tools.bench_startup``."""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

SETTINGS = """
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "unused"}}
INSTALLED_APPS += __import__("os").environ["EXTRA_APPS"].split()
"""
MEASURE = """
import sys, time, django
django.setup()
print(time.process_time(), sum(name.startswith("django_pgbroker") for name in sys.modules))
"""
APPS = "admin_extra_buttons django_pgbroker"
#: For each case, the extra apps and the names that the project's jobs.py imports.
CASES = {
    "startproject": ("", ""),
    "the app": (APPS, ""),
    "and one job": (APPS, "job"),
    "with JobContext": (APPS, "job, JobContext"),
    "with enqueue()": (APPS, "job, enqueue"),
}


def measure(project: Path, case: str) -> tuple[float, int]:
    apps, names = CASES[case]
    if names:
        app = project / f"shop{list(CASES).index(case)}"
        if not app.exists():
            app.mkdir()
            (app / "jobs.py").write_text(f"from django_pgbroker import {names}\n@job\ndef charge(order_id: int): ...\n")
        apps += f" {app.name}"
    environment = os.environ | {
        "DJANGO_SETTINGS_MODULE": "mysite.settings",
        "EXTRA_APPS": apps,
        "PYTHONPATH": str(Path.cwd()),
        "PYTHONDONTWRITEBYTECODE": "",
    }
    seconds, modules = subprocess.check_output([sys.executable, "-c", MEASURE], cwd=project, env=environment).split()
    return float(seconds), int(modules)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=21, help="The number of interleaved runs.")
    runs = parser.parse_args().runs
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([sys.executable, "-m", "django", "startproject", "mysite", folder], check=True)
        with Path(folder, "mysite/settings.py").open("a") as settings:
            settings.write(SETTINGS)
        # The first round compiles the modules.
        _, *rounds = [{case: measure(Path(folder), case) for case in CASES} for _ in range(runs + 1)]
    for case in CASES:
        seconds = statistics.median(each[case][0] for each in rounds)
        ratio = statistics.median(each[case][0] / each["startproject"][0] for each in rounds)
        print(f"{case:16} {seconds * 1000:4.0f} ms  {ratio:.2f}x  {rounds[0][case][1]:3} modules")


if __name__ == "__main__":
    main()
