"""Migrate, enqueue jobs, run a worker and some commands, and print the jobs' outcomes as JSON."""

import json
from contextlib import suppress
from io import StringIO

import django
from django.core.management import call_command
from django.db import connections, transaction

django.setup()

from django_pgbroker import BrokerDatabaseError, enqueue  # noqa: E402
from django_pgbroker.models import ArchivedJob, Execution, Queue  # noqa: E402
from django_pgbroker.runtime.db.notifier import close_notifier  # noqa: E402
from tests.database_configurations.project import jobs  # noqa: E402

ALIAS = jobs.ALIAS


def run(*arguments):
    output = StringIO()
    call_command(*arguments, stdout=output)
    return output.getvalue()


def finish_request():
    for connection in jobs.writable():
        if not connection.get_autocommit():
            connection.commit()
        connection.close()


run("check", "--fail-level=WARNING")
# Django's migrate never commits while autocommit is off.
connections[ALIAS].set_autocommit(True)
run("migrate", "--database", ALIAS)
for connection in jobs.writable():
    with connection.cursor() as cursor:
        cursor.execute("create table effect (job_id bigint)")
finish_request()

with transaction.atomic(ALIAS):
    for name in ("process", "special_result", "fails", "slow_query"):
        enqueue(name)
    with suppress(BrokerDatabaseError):
        jobs.follow_up.enqueue(text=jobs.TEXT)
    for name in ("plain", "atomic", "unlimited", "async", "async_in_thread") * 3:
        enqueue(name)
    first = jobs.debounced.using(idempotency_key=jobs.TEXT).enqueue(text="first")
    with suppress(BrokerDatabaseError), transaction.atomic(ALIAS):  # A late call has no savepoint of its own.
        jobs.debounced.enqueue(text=jobs.TEXT)
assert jobs.debounced.enqueue(text=jobs.TEXT[0]) == first
jobs.fails.using(queue="new").enqueue()
finish_request()

run("pgbroker_worker", "--until-empty", "--queues=default", "--concurrency", "2", "--child-processes", "1")
run("pgbroker_queues", "pause", "new")
connections.close_all()
run("pgbroker_status")
run("pgbroker_jobs", "list", "--state", "dead")
run("pgbroker_jobs", "show", str(ArchivedJob.objects.get(job_type__name="fails").id))
doctor = StringIO()
with suppress(SystemExit):
    call_command("pgbroker_doctor", "--json", stdout=doctor)

report = {
    "jobs": [
        {
            "id": each.id,
            "type": each.job_type.name,
            "outcomes": [*Execution.objects.filter(job_id=each.id).values_list("outcome", flat=True)],
            "offset": each.finished_at.utcoffset().total_seconds(),
            **{name: getattr(each, name) for name in ("result", "reason", "error_message", "progress")},
        }
        for each in ArchivedJob.objects.defer("reason").order_by("id")
    ],
    "is_paused": Queue.objects.get(name="new").paused_at is not None,
    "doctor": json.loads(doctor.getvalue()),
    "effects": [],
}
for connection in jobs.writable():
    with connection.cursor() as cursor:
        cursor.execute("select job_id from effect order by 1")
        report["effects"].append([job_id for (job_id,) in cursor.fetchall()])
close_notifier(60)
print(json.dumps(report))  # noqa: T201
