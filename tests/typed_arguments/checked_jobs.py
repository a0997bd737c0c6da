"""Input for mypy and pyright, which must report an error on exactly the lines that end with "# error"."""

from decimal import Decimal
from typing import Any, assert_type

from django_pgbroker import ChunkJob, JobContext, JobHandle, Signature, chain, enqueue_many, job


@job
def bare(order_id: int, amount: Decimal = Decimal(0)) -> Decimal:
    return amount


@job("shop.named", queue="mail")
def named(order_id: int) -> str:
    return ""


@job(queue="mail")
async def fetch(url: str) -> int:
    return 0


@job
def context_first(ctx: JobContext, order_id: int) -> int:
    return 0


@job
async def async_context_first(ctx: JobContext, order_id: int) -> int:
    return 0


@job
def context_last(order_id: int, ctx: JobContext) -> int:
    return 0


@job
async def context_by_keyword(order_id: int, *, ctx: JobContext) -> int:
    return 0


@job
def with_any(order_id: int, data: dict[str, Any]) -> dict[str, Any]:
    return data


@job
def with_others(order_id: int, **others: str) -> None: ...


@job
def nothing() -> None: ...


@job(chunk=10, arguments=dict)
def chunked(jobs: list[ChunkJob]) -> None: ...


async def correct(ctx: JobContext) -> tuple[JobHandle, Signature]:
    assert_type(bare(1), Decimal)
    assert_type(bare.enqueue(1, amount=Decimal(1)).result(), Decimal)
    assert_type(bare.using(delay=5).using(queue="mail").enqueue(order_id=1).wait(timeout=5), Decimal)
    assert_type(named.s(1).enqueue().result(), str)
    assert_type(named.enqueue_many([{"order_id": 1}])[0].result(), str)
    assert_type(await fetch("x"), int)
    assert_type(await (await fetch.aenqueue("x")), int)
    assert_type(context_first(ctx, 1), int)
    assert_type(context_first.enqueue(1).result(), int)
    assert_type(async_context_first.enqueue(order_id=1).result(), int)
    assert_type(context_last.enqueue(order_id=1).result(), int)
    assert_type(context_by_keyword.enqueue(1).result(), int)
    assert_type(with_any.enqueue(1, {}).result(), dict[str, Any])
    with_others.enqueue(1, note="x")
    chunked.enqueue(order_id=1)
    chain(bare.s(1), named.s(1))
    enqueue_many([bare.s(1), named.s(1)])
    return nothing.enqueue(), named.s(1)


async def wrong() -> None:
    bare("1")  # error
    bare.enqueue(1, amount="10")  # error
    bare.enqueue()  # error
    bare.s(1, amout=Decimal(1))  # error
    named.delay("1")  # error
    named.using(delay=5).enqueue("1")  # error
    named.using(delay=5).s("1")  # error
    named.using(dealy=5)  # error
    await fetch.aenqueue(1)  # error
    await fetch(1)  # error
    context_first.enqueue("1")  # error
    async_context_first.s()  # error
    with_any.enqueue("1", {})  # error
    nothing.enqueue(1)  # error
    job(queue=1)  # error
