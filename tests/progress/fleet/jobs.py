"""The jobs and tasks. Version 0 of the code lacks an argument, and version 2 changes and adds job types."""

import asyncio
import os
import time
from pathlib import Path

from celery import Celery, bootsteps
from django.db import connection

from django_pgbroker import job

CODE = int(os.environ["CODE"])

app = Celery("fleet")
app.config_from_object("django.conf:settings", namespace="CELERY")


def work(seconds=0):
    time.sleep(seconds)


tick = job("tick")(work)
limited = job("limited", concurrency=1)(work)
report = job("report", queue="reports")(work)
charge = job("charge", sequence_key="account", **({"version": 2, "upcasters": {1: dict}} if CODE == 2 else {}))(work)
new_render = {"version": 2, "upcasters": {1: dict}, "executor": "process"}
render = job("render", timeout=900, **(new_render if CODE == 2 else {}))(work)
if CODE == 2:
    welcome = job("welcome", executor="process")(work)
notify = job("notify")(work if CODE else lambda: None)
task = app.task(name="task")(work)
late_task = app.task(name="late_task", acks_late=True)(work)


@job("query")
def query(seconds):
    connection.cursor().execute("select pg_sleep(%s)", [seconds])


@job("fetch")
async def fetch(seconds):
    await asyncio.sleep(seconds)


class Restarter(bootsteps.StartStopStep):
    """If its file exists, lose the connection when a task has arrived that no child process has accepted."""

    def register_with_event_loop(self, consumer, hub):
        self.consumer = consumer
        hub.on_tick.add(self.check)

    def check(self):
        from celery.worker import state

        flag = Path(f"restart-{os.environ['NAME']}")
        if len(state.reserved_requests) > len(state.active_requests) and flag.exists():
            flag.unlink()
            raise self.consumer.connection_errors[0]("lost")


app.steps["consumer"].add(Restarter)
