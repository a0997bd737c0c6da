"""Celery on Redis with hiredis, unlimited prefetch and no results. Each kind of job uses the pool that suits it."""

from celery import Celery

from tools.bench_peers.adapters.handlers import sync_handler
from tools.bench_peers.adapters.protocol import Batches, Values, config, main

app = Celery(broker=f"redis+socket://{config.redis_socket}")
app.conf.update(task_ignore_result=True, task_acks_late=True, worker_prefetch_multiplier=0)
bench = app.task(name="bench")(sync_handler)


def install() -> None:
    """Do nothing, because Redis has no schema."""


def enqueue(values: Values) -> None:
    with app.producer_or_acquire() as producer:
        for value in values:
            bench.apply_async((value,), producer=producer)


def enqueue_many(batches: Batches) -> None:
    """Publish one message at a time, as a Celery group does."""
    enqueue(value for batch in batches for value in batch)


def work() -> None:
    threads = {"orm": config.threads, "wait": config.concurrency}.get(config.kind)
    pool = ["--pool=threads", f"--concurrency={threads}"] if threads else ["--pool=solo"]
    app.worker_main(["--quiet", "worker", *pool, "--without-gossip", "--without-mingle", "--without-heartbeat"])


main(install, enqueue, enqueue_many, work)
