"""Each handler records its run, as if it sent a mail, and then uses a database."""

import logging
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from asgiref.sync import sync_to_async
from celery import current_app, shared_task
from django.conf import settings
from django.db import OperationalError, connections, transaction

from django_pgbroker import enqueue, job
from django_pgbroker.worker.handlers import outages
from tests.celery_broker.results import FileResults
from tests.maintenance.waiting import wait_until

RECORDS = Path(settings.CELERY_FOLDER) / "records"

if RECORDS.with_name("patient").exists():
    outages._WAIT_SECONDS = 60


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
job("trouble.other_once", executor="process", at_most_once=True)(write)
job("trouble.atomic", atomic=True)(write)
job("trouble.free")(record)
shared_task(name="write")(write)
shared_task(name="write_too")(write)
shared_task(name="write_and_retry", autoretry_for=[OperationalError], max_retries=1, default_retry_delay=0)(write)
shared_task(name="free")(record)


for number in range(6):
    shared_task(name=f"write_{number}")(write)


@shared_task(name="write_and_explain")
def write_and_explain(name, alias):
    try:
        write(name, alias)
    except OperationalError as error:
        raise ValueError(f"order 7: {error}") from None


@shared_task(name="time_out")
def time_out(name, alias):
    record(name)
    with transaction.atomic(alias):
        query(alias, "set local statement_timeout = 10")
        query(alias, "select pg_sleep(60)")


@job("trouble.long_once", executor="process", at_most_once=True)
def run_until_finished(name):
    record(name)
    wait_until(RECORDS.with_name(name).exists, "the test ends the job")


@job("trouble.eager")
def write_eagerly(name, alias):
    current_app.tasks["write"].apply([name, alias]).get()


@job("trouble.added_alias", executor="process")
def write_to_added_alias(name, alias):
    connections.settings.setdefault(f"added_{alias}", {**connections.settings[alias]})
    write(name, f"added_{alias}")


@job("trouble.own_thread")
def write_in_own_thread(name, alias):
    with ThreadPoolExecutor(1) as thread:
        try:
            thread.submit(write, name, alias).result()
        finally:
            thread.submit(connections.close_all)


def write_chunk(jobs):
    for each in jobs:
        write(**each.arguments)
        each.complete()


job("trouble.chunk", chunk=10, arguments=dict)(write_chunk)
job("trouble.chunk_once", chunk=10, arguments=dict, at_most_once=True)(write_chunk)


class DatabaseResults(FileResults):
    """A result backend that needs the database, as django-celery-results does."""

    def store_result(self, *args, **options):
        query("default")
        return super().store_result(*args, **options)


class FailingResults(FileResults):
    def store_result(self, *args, **options):
        if RECORDS.exists() and RECORDS.read_text().endswith("unstorable\n"):
            raise FileNotFoundError("The folder for results is gone.")
        return super().store_result(*args, **options)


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
