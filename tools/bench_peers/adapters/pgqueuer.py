"""PgQueuer as its tuning guide recommends: one asyncpg connection, large batches and its autovacuum settings."""

import asyncpg
from pgqueuer import AsyncpgDriver, Job, PgQueuer, Queries

from tools.bench_peers.adapters.handlers import async_handler
from tools.bench_peers.adapters.protocol import Batches, Values, config, main


async def connect() -> AsyncpgDriver:
    return AsyncpgDriver(await asyncpg.connect(config.url))


async def install() -> None:
    queries = Queries(await connect())
    await queries.install()
    await queries.optimize_autovacuum()


async def enqueue(values: Values) -> None:
    queries = Queries(await connect())
    for value in values:
        await queries.enqueue("bench", b"%d" % value)


async def enqueue_many(batches: Batches) -> None:
    queries = Queries(await connect())
    for batch in batches:
        await queries.enqueue(["bench"] * len(batch), [str(value).encode() for value in batch], [0] * len(batch))


async def work() -> None:
    worker = PgQueuer(await connect())

    @worker.entrypoint("bench")
    async def bench(job: Job) -> None:
        await async_handler(int(job.payload))

    if config.kind == "wait":
        # The largest batch that this limit allows.
        await worker.run(batch_size=config.concurrency // 2, max_concurrent_tasks=config.concurrency)
    else:
        await worker.run(batch_size=500)


main(install, enqueue, enqueue_many, work)
