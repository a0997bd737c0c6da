"""Measure a drain with and without scraping. Usage: DATABASE_URL=... python -m tools.bench_metrics"""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPException
from statistics import median

from tools.bench_rls import compare  # Also sets up Django.

# isort: split
from django_pgbroker.store.gateway import Gateway
from example_project.bench.drain import drain_with_workers
from example_project.bench.scratch import scratch_database
from example_project.bench.worker_process import WorkerConfig
from tests.ports import reserved_port

JOBS = 50_000
SCRAPE_SECONDS = 5


def scrape(port: int, done: threading.Event) -> list[float]:
    durations: list[float] = []
    while not done.wait(SCRAPE_SECONDS if durations else 0.2):
        started = time.perf_counter()
        try:
            with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
                connection.request("GET", "/metrics")
                assert b"pgbroker_exporter_active 1.0" in connection.getresponse().read()
        except (ConnectionError, HTTPException):
            continue  # The worker is starting or has stopped.
        durations.append(time.perf_counter() - started)
    return durations


def drain(gateway: Gateway, durations: list[float], is_scraped: bool) -> float:
    done = threading.Event()
    with reserved_port() as port, ThreadPoolExecutor() as pool:
        assignment = WorkerConfig("default", gateway.connection.info.dbname, metrics_port=port if is_scraped else None)
        scraper = pool.submit(scrape, port, done) if is_scraped else None
        try:
            return drain_with_workers(gateway, assignment, 1, JOBS, lambda _: None)["jobs_per_second"]
        finally:
            done.set()
            durations += scraper.result() if scraper else []


def main() -> None:
    durations: list[float] = []
    with scratch_database("default") as gateway:
        compare("drain while scraped", partial(drain, gateway, durations))
    print(f"{len(durations)} scrapes: median {median(durations) * 1000:.0f} ms, longest {max(durations) * 1000:.0f} ms")


if __name__ == "__main__":
    main()
