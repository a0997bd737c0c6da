"""Compare the CPU time of starting Django with and without django_pgbroker: ``python -m tools.bench_startup``."""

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


def measure(project: Path, stage: str, case: str) -> tuple[float, int]:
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
        "OUR_URLS": "yes" if case == "and its URLs" else "",
        "PYTHONPATH": str(Path.cwd()),
        "PYTHONDONTWRITEBYTECODE": "",
    }
    script = MEASURE.format(stage=STAGES[stage])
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=21, help="The number of interleaved runs.")
    runs = parser.parse_args().runs
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([sys.executable, "-m", "django", "startproject", "mysite", folder], check=True)
        with Path(folder, "mysite/settings.py").open("a") as settings:
            settings.write(SETTINGS)
        with Path(folder, "mysite/urls.py").open("a") as urls:
            urls.write(URLS)
        for stage in STAGES:
            report(Path(folder), stage, runs)


if __name__ == "__main__":
    main()
