"""Procrastinate with async tasks, a psycopg connection pool and batch deferring."""

from procrastinate import App, PsycopgConnector

from tools.bench_peers.adapters.handlers import async_handler
from tools.bench_peers.adapters.protocol import Batches, Values, config, main

app = App(connector=PsycopgConnector(conninfo=config.url, max_size=25))
is_sequence = config.kind == "sequence"
bench = app.task(name="bench", lock="one" if is_sequence else None)(async_handler)


async def install() -> None:
    async with app.open_async():
        await app.schema_manager.apply_schema_async()


async def enqueue(values: Values) -> None:
    async with app.open_async():
        for value in values:
            await bench.defer_async(value=value)


async def enqueue_many(batches: Batches) -> None:
    async with app.open_async():
        for batch in batches:
            await bench.batch_defer_async(*[{"value": value} for value in batch])


async def work() -> None:
    async with app.open_async():
        await app.run_worker_async(concurrency=1 if is_sequence else config.concurrency)


main(install, enqueue, enqueue_many, work)
