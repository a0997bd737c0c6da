"""Enqueue at a fixed rate beside one worker, and show what uses the CPU. Usage: python -m tools.bench_sustained

Use the environment of `make bench`, on a Linux machine that runs PostgreSQL and is otherwise idle.
"""

import argparse
import os
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory

from psycopg.conninfo import conninfo_to_dict

from tools.bench_peers.servers import Database, postgres
from tools.bench_peers.systems import HOME

SETTINGS = """
SECRET_KEY = "bench"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker"]
DATABASES = {{"default": {{"ENGINE": "django.db.backends.postgresql", "NAME": {name!r}, "OPTIONS": {options!r}}}}}
PGBROKER = {{"JOB_MODULES": ["shop.jobs"]}}
"""

JOBS = """
import time
from django_pgbroker import job

@job
def empty(number): ...

def produce(rate, batch, seconds):
    started = due = time.monotonic()
    while time.monotonic() < started + seconds:
        empty.enqueue_many([{"number": each} for each in range(batch)]) if batch > 1 else empty.enqueue(1)
        due += batch / rate
        time.sleep(max(due - time.monotonic(), 0))
"""

COUNTS = """
select array[coalesce(pg_sequence_last_value('pgbroker.job_id_seq'), 0), coalesce(sum(jobs), 0)::bigint]
from pgbroker.stat_minute
"""
WARM_UP_SECONDS, PARTS = 8, 4


def sample(database: Database, worker: int, producers: list[int]) -> list[float]:
    """Return the time, the enqueued and completed jobs, and the CPU time of the producers, the worker and the rest."""

    def ticks(process_id: int) -> int:
        return sum(map(int, Path(f"/proc/{process_id}/stat").read_text().rpartition(")")[2].split()[11:13]))

    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    used = [sum(map(ticks, producers)), ticks(worker)]
    used.append(user + nice + system + irq + softirq - sum(used))
    return [time.monotonic(), *database.value(COUNTS), *(each / os.sysconf("SC_CLK_TCK") for each in used)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=10_000, help="Jobs per second (default: 10000).")
    parser.add_argument("--batch", type=int, default=100, help="Jobs per call and commit (default: 100).")
    parser.add_argument("--producers", type=int, default=2, help="Producer processes (default: 2).")
    parser.add_argument("--seconds", type=int, default=360, help="The duration (default: 360).")
    options = parser.parse_args()
    HOME.mkdir(parents=True, exist_ok=True)
    with postgres() as url, closing(Database(url)) as server, server.temporary() as database, ExitStack() as stack:
        folder, params = Path(stack.enter_context(TemporaryDirectory())), conninfo_to_dict(database.url)
        (folder / "shop").mkdir()
        (folder / "shop/jobs.py").write_text(JOBS)
        (folder / "settings.py").write_text(SETTINGS.format(name=params.pop("dbname"), options=params))
        environment = {**os.environ, "DJANGO_SETTINGS_MODULE": "settings", "PYTHONPATH": str(Path(__file__).parents[1])}

        def start(*arguments: str) -> subprocess.Popen[bytes]:
            command = [sys.executable, *arguments]
            process = subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.DEVNULL)
            stack.callback(stack.enter_context(process).terminate)
            return process

        start("-m", "django", "migrate").wait()
        worker = start("-m", "django", "pgbroker_worker").pid
        call = f"shop.jobs.produce({options.rate / options.producers}, {options.batch}, {options.seconds + 60})"
        script = f"import django; django.setup(); import shop.jobs; {call}"
        producers = [start("-c", script).pid for _ in range(options.producers)]
        time.sleep(WARM_UP_SECONDS)
        before = sample(database, worker, producers)
        if not before[2]:
            raise SystemExit("The worker completed no job during the warm-up.")
        for _ in range(PARTS):
            time.sleep(options.seconds / PARTS)
            after = sample(database, worker, producers)
            seconds, *changes = (new - old for old, new in zip(before, after, strict=True))
            line = "{:,.0f} enqueues/s, {:,.0f} completions/s. Cores: producers {:.2f}, worker {:.2f}, the rest {:.2f}."
            print(line.format(*(each / seconds for each in changes)), f"Backlog: {after[1] - after[2]:,}.", flush=True)
            before = after


if __name__ == "__main__":
    main()
