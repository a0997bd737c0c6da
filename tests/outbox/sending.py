"""Publish and deliver messages in the test's own process."""

from django.db import connection

from django_pgbroker import outbox
from django_pgbroker.testing import assert_enqueued, run_jobs

JOB_TYPE = "pgbroker.outbox.orders"


def publish(payload, key=None):
    """Return the message's ID."""
    handle = outbox.publish("orders", payload, key=key)
    return next(each.arguments["message_id"] for each in assert_enqueued(JOB_TYPE) if each.id == handle.id)


def deliver(*payloads):
    """Publish the payloads, run all due messages, and return each attempt's error class, or None."""
    for payload in payloads:
        outbox.publish("orders", payload)
    attempts = sorted(run_jobs(raise_errors=False), key=lambda each: each.id)
    return [each.error and type(each.error) for each in attempts]


def dump_tables():
    with connection.cursor() as cursor:
        cursor.execute("select tablename from pg_tables where schemaname = 'pgbroker'")
        cursor.execute(" union all ".join(f"select t::text from pgbroker.{name} t" for (name,) in cursor.fetchall()))
        return str(cursor.fetchall())
