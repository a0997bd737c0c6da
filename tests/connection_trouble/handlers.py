"""Each handler records its run, as if it sent a mail, and then uses a database."""

import asyncio
import logging
from pathlib import Path

from asgiref.sync import sync_to_async
from celery import shared_task, signals
from django.conf import settings
from django.db import connections, transaction

from django_pgbroker import enqueue, job
from tests.maintenance.waiting import wait_until

RECORDS = Path(settings.CELERY_FOLDER) / "records"


def record(name):
    with RECORDS.open("a") as records:
        records.write(f"{name}\n")


def query(alias, text="select 1"):
    with connections[alias].cursor() as cursor:
        cursor.execute(text)


def write(name, alias):
    record(name)
    if alias == "jobs":
        enqueue("trouble.free", {"name": "unserved"}, queue="default")
    else:
        query(alias, "create temporary table if not exists written ()")


async def awrite(name, alias):
    await sync_to_async(write)(name, alias)


for suffix, options in {"": {}, "_once": {"at_most_once": True}}.items():
    job(f"trouble.thread{suffix}", **options)(write)
    job(f"trouble.process{suffix}", executor="process", **options)(write)
    job(f"trouble.async{suffix}", **options)(awrite)
job("trouble.atomic", atomic=True)(write)
job("trouble.free")(record)
shared_task(name="write")(write)
shared_task(name="free")(record)


@shared_task(name="write_later")
def write_later(name, alias):
    record(f"{name} waits")
    wait_until(RECORDS.with_name("go").exists, "the test lets it go on")
    write(name, alias)


async def awrite_later(name, alias):
    await sync_to_async(write_later.run)(name, alias)


job("trouble.thread_later", at_most_once=True)(write_later.run)
job("trouble.async_later", at_most_once=True)(awrite_later)


@shared_task(name="write_in_loop")
def write_in_loop(name, alias):
    asyncio.run(awrite(name, alias))


@shared_task(name="send_first", bind=True)
def send_first(task, name, action):
    """Send a message before the first query, which Celery's worker does from another thread."""
    if task.request.retries:
        return record(name)
    record(f"{name} waits")
    wait_until(RECORDS.with_name("go").exists, "the test lets it go on")
    match action:
        case "retry as a new job":
            raise task.retry(countdown=0, priority=7)
        case "replace":
            return task.replace(task.app.signature("free", [name], queue=_queue_of(task)))

    async def send():
        task.app.send_task("free", [name], queue=_queue_of(task))

    asyncio.run(send())
    return query("default")


@shared_task(name="write_to_both")
def write_to_both(name, alias):
    write_later(name, alias)
    write(f"{name} again", "jobs")


@shared_task(name="idle")
def idle(*aliases):
    for alias in aliases:
        query(alias)
    record("idle")
    wait_until(RECORDS.with_name("end").exists, "the test lets it end")


@signals.task_prerun.connect
def look_up_customer(args, **_):
    if args and str(args[0]).startswith("customer"):
        with connections["default"].cursor() as cursor:
            cursor.execute("select count(*) from pg_stat_activity where usename = current_user")
            record(f"connections: {cursor.fetchone()[0]}")


def write_chunk(jobs):
    for each in jobs:
        write(**each.arguments)
        each.complete()


job("trouble.chunk", chunk=10, arguments=dict)(write_chunk)
job("trouble.chunk_once", chunk=10, arguments=dict, at_most_once=True)(write_chunk)


def fill_pool(name, slots):
    """Hold a connection until every slot does."""
    query("default")
    record(name)
    wait_until(lambda: RECORDS.read_text().splitlines().count(name) >= slots, "every slot has a connection")


@shared_task(name="in_full_pool", bind=True)
def task_in_full_pool(task, action, slots):
    if task.request.retries:
        return record(f"{action} done")
    with transaction.atomic():
        fill_pool(action, slots)
        match action:
            case "retry":
                raise task.retry(countdown=0)
            case "retry as a new job":
                raise task.retry(countdown=0, priority=7)
            case "replace":
                return task.replace(task.app.signature("free", [f"{action} done"], queue=_queue_of(task)))
            case "retry that can't be sent":
                raise task.retry(countdown=0, queue="forbidden")
            case "replacement that can't be sent":
                return task.replace(task.app.signature("free", [action], queue="forbidden"))
            case "new queue":
                task.app.send_task("free", [action], queue="new")
            case "event":
                task.send_event("task-progress")
            case "revoke":
                task.app.control.revoke(f"other than {task.request.id}")
    return record(f"{action} done")


def _queue_of(task):
    return task.request.delivery_info["routing_key"]


@job("trouble.in_full_pool")
def job_in_full_pool(ctx, tenant, slots):
    with transaction.atomic():
        fill_pool("job", slots)
        ctx.progress(1, 2)
        ctx.logger.log(logging.WARNING, "Half done.")
        with ctx.step("enqueue"):
            enqueue("trouble.free", {"name": "job done"}, queue="ours", tenant=tenant)
        ctx.save_cursor(1)
