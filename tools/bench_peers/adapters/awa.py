"""Awa with its queue storage engine, COPY for bulk enqueues, and enough workers to fill a claim batch."""

import asyncio
from dataclasses import dataclass

from awa import AsyncClient, Client, Job

from tools.bench_peers.adapters.handlers import async_handler
from tools.bench_peers.adapters.protocol import Batches, Values, config, main


@dataclass
class Bench:
    value: int


def install() -> None:
    client = Client(config.url)
    client.migrate()
    client.install_queue_storage()


def enqueue(values: Values) -> None:
    client = Client(config.url)
    for value in values:
        client.insert(Bench(value))


def enqueue_many(batches: Batches) -> None:
    client = Client(config.url)
    for batch in batches:
        client.enqueue_many_copy([Bench(value) for value in batch])


async def work() -> None:
    client = AsyncClient(config.url, max_connections=25)

    @client.task(Bench)
    async def bench(job: Job) -> None:
        await async_handler(job.args.value)

    await client.start([("default", config.concurrency if config.kind == "wait" else 1024)])
    await asyncio.Event().wait()


main(install, enqueue, enqueue_many, work)
