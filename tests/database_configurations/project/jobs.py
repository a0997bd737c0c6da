"""Handlers for each execution mode. They write to every writable database and return their session settings."""

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connections

from django_pgbroker import Debounce, job

ALIAS = settings.PGBROKER.get("DATABASE", "default")
LIMITS = {"statement_timeout": 41, "lock_timeout": 42, "max_attempts": 1}

#: LATIN1 has the first character, but not the second.
TEXT = "é…"


def writable():
    return [each for each in connections.all() if each.alias != "replica" and each.vendor != "unknown"]


def work(ctx):
    with connections[ALIAS].cursor() as cursor:
        cursor.execute("select current_setting('lock_timeout'), current_setting('work_mem') = '5001kB', current_user")
        found = cursor.fetchone()
        cursor.execute("set work_mem = '5001kB'")
    for connection in writable():
        with connection.cursor() as cursor:
            cursor.execute("insert into effect values (%s)", [ctx.id])
        if not connection.get_autocommit() and not connection.in_atomic_block:
            connection.commit()
    ctx.progress(1, 2, stage=TEXT)
    return list(found)


@job("plain", **LIMITS)
def plain(ctx):
    return ctx.run_step("work", work, ctx)


@job("unlimited", max_attempts=1)
def unlimited(ctx):
    found = work(ctx)
    with connections[ALIAS].cursor() as cursor:
        cursor.execute("select 1")  # Starts a transaction where autocommit is off.
    return found


@job("atomic", atomic=True, **LIMITS)
def atomic(ctx):
    follow_up.enqueue(text=TEXT[0])
    return ctx.run_step("work", work, ctx)


@job("async", max_attempts=1)
async def on_loop(ctx):
    return await sync_to_async(work)(ctx)


@job("async_in_thread", executor="thread", **LIMITS)
async def in_thread(ctx):
    return await sync_to_async(work)(ctx)


@job("process", executor="process", **LIMITS)
def process(ctx):
    return work(ctx)


@job("follow_up", atomic=True)
def follow_up(text):
    return text


@job("debounced", debounce=Debounce(3600, key="one"), queue="later")
def debounced(text): ...


@job("special_result", atomic=True)
def special_result():
    return TEXT


@job("fails", max_attempts=1)
def fails():
    raise ValueError("." * 199 + TEXT)  # Lists show the first 200 characters.


@job("slow_query", statement_timeout=0.05, max_attempts=1)
def slow_query():
    with connections[ALIAS].cursor() as cursor:
        cursor.execute("select pg_sleep(60)")
