"""Handlers that check which rows they can see. Every job has its tenant's name in ``owner``."""

from asgiref.sync import sync_to_async

from django_pgbroker import job
from django_pgbroker.models import JobPayload


def check_visible_rows(ctx, owner, then):
    nearby = JobPayload.objects.filter(pk__gte=ctx.id - 10, pk__lte=ctx.id + 10)
    assert {ctx.tenant, *nearby.values_list("arguments__owner", flat=True)} == {owner}
    ctx.progress(1, 2, owner)
    if then == "fail":
        raise ValueError(f"Cannot bill {owner!r}")
    if then == "enqueue":
        in_thread.enqueue(owner)
    if then == "save":
        ctx.save_cursor(owner)
    return owner


@job("load.thread", max_attempts=1)
def in_thread(ctx, owner, then=""):
    return check_visible_rows(ctx, owner, then)


@job("load.atomic", max_attempts=1, atomic=True)
def in_transaction(ctx, owner, then=""):
    return check_visible_rows(ctx, owner, then)


@job("load.process", max_attempts=1, executor="process")
def in_process(ctx, owner, then=""):
    return check_visible_rows(ctx, owner, then)


@job("load.async", max_attempts=1)
async def in_loop(ctx, owner, then=""):
    return await sync_to_async(check_visible_rows)(ctx, owner, then)
