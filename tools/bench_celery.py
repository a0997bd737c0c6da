"""Compare pgbroker:// with Redis as the broker of one Celery project. Usage: python -m tools.bench_celery

Each run sends empty tasks with .delay(), and then drains them with one worker. The cases alternate. Use the
environment of `make bench`, which has hiredis. Set DATABASE_URL to use your own PostgreSQL server.
"""

import argparse
import os
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from psycopg.conninfo import conninfo_to_dict

from tools.bench_peers.servers import Database, postgres, redis
from tools.bench_peers.systems import HOME

#: The size of each pool. Both are the defaults of pgbroker_worker on two cores.
POOLS = {"prefork": 2, "threads": 10}

REDIS, CELERY, OURS = CASES = ("Celery on Redis", "Celery on pgbroker://", "pgbroker_worker")

SETTINGS = """
import os
SECRET_KEY = "bench"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker"]
DATABASES = {{"default": {{"ENGINE": "django.db.backends.postgresql", "NAME": {name!r}, "OPTIONS": {options!r}}}}}
CELERY_BROKER_URL = os.environ["BROKER"]
CELERY_WORKER_POOL = os.environ["POOL"]
CELERY_TASK_ACKS_LATE = bool(os.environ.get("ACKS_LATE"))
import shop
"""

APP = """
import time
from pathlib import Path
from celery import Celery

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")

@app.task
def empty(marker):
    if marker:
        Path(marker + ".part").write_text(str(time.time()))
        Path(marker + ".part").rename(marker)

def send(tasks):
    empty.delay("first")
    started = time.perf_counter()
    for _ in range(tasks - 1):
        empty.delay(None)
    empty.delay("last")
    print(tasks / (time.perf_counter() - started))
"""


def measure_memory(process_id: int) -> float:
    """Return the MiB that a process and its descendants use. A shared page counts once in all."""
    process = Path(f"/proc/{process_id}")
    [own] = [line.split()[1] for line in (process / "smaps_rollup").read_text().splitlines() if line.startswith("Pss:")]
    children = [int(each) for path in process.glob("task/*/children") for each in path.read_text().split()]
    return int(own) / 1024 + sum(map(measure_memory, children))


def run(
    folder: Path, broker: str, case: str, pool: str, tasks: int, *, while_draining: Callable[[], object] = list
) -> tuple[float, float, float]:
    """Return the rate of sending, that of draining from the first task's start to the last's, and the memory."""
    environment = {
        **os.environ, "BROKER": broker, "POOL": pool, "DJANGO_SETTINGS_MODULE": "settings",
        "PYTHONPATH": os.pathsep.join([str(folder), str(Path(__file__).parent.parent)]), "C_FORCE_ROOT": "1",
    }  # fmt: skip
    options = {"cwd": folder, "env": environment, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL, "text": True}
    subprocess.run([sys.executable, "-m", "django", "migrate"], check=True, **options)
    script = f"import django, shop; django.setup(); shop.send({tasks})"
    sent = float(subprocess.run([sys.executable, "-c", script], check=True, **options).stdout)
    if case == OURS:
        command = f"django pgbroker_worker {'--child-processes' if pool == 'prefork' else '--concurrency'}"
    else:
        command = "celery -A shop worker --without-gossip --without-mingle --without-heartbeat --concurrency"
    markers = [folder / "first", folder / "last"]
    with subprocess.Popen([sys.executable, "-m", *command.split(), str(POOLS[pool])], **options) as worker:
        try:
            deadline = time.monotonic() + 600
            while not all(each.exists() for each in markers):
                if worker.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit(f"The worker did not finish: {command}")
                if markers[0].exists():
                    while_draining()
                time.sleep(0.2)
            memory = measure_memory(worker.pid)
        finally:
            worker.terminate()
    first, last = (float(each.read_text()) for each in markers)
    for each in markers:
        each.unlink()
    return sent, tasks / (last - first), memory


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=10_000, help="Tasks per run (default: 10000).")
    parser.add_argument("--rounds", type=int, default=5, help="Runs per case (default: 5).")
    parser.add_argument("--acks-late", action="store_true", help="Set task_acks_late.")
    options = parser.parse_args()
    os.environ["ACKS_LATE"] = "1" * options.acks_late
    HOME.mkdir(parents=True, exist_ok=True)
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: {case: [] for case in CASES})
    with postgres() as url, closing(Database(url)) as server, TemporaryDirectory() as directory:
        folder = Path(directory)
        (folder / "shop.py").write_text(APP)
        for index in range(options.rounds):
            for pool in POOLS:
                for case in CASES[:: -1 if index % 2 else 1]:
                    with server.temporary() as database, redis() as socket:
                        params = conninfo_to_dict(database.url)
                        (folder / "settings.py").write_text(SETTINGS.format(name=params.pop("dbname"), options=params))
                        broker = f"redis+socket://{socket}" if case == REDIS else "pgbroker://"
                        sent, drained, memory = run(folder, broker, case, pool, options.tasks)
                    figures[".delay() per second"][case].append(sent)
                    figures[f"{pool}, tasks per second"][case].append(drained)
                    figures[f"{pool}, MiB"][case].append(memory)
                    print(f"round {index + 1}, {pool}, {case}: {sent:,.0f}/s, {drained:,.0f}/s", file=sys.stderr)
    print(f"| | {' | '.join(CASES)} | Ratios to Redis |\n| --- | --- | --- | --- | --- |")
    for name, by_case in figures.items():
        cells = [f"{median(each):,.0f} ({min(each):,.0f} to {max(each):,.0f})" for each in by_case.values()]
        ratios = [f"{median(by_case[case]) / median(by_case[REDIS]):.2f}" for case in (CELERY, OURS)]
        print(f"| {name} | {' | '.join(cells)} | {', '.join(ratios)} |")


if __name__ == "__main__":
    main()
