"""Run jobs whose result, error or log LATIN1 lacks, beside others, and print what was stored as JSON."""

import json
from io import StringIO

import django
from django.core.management import call_command

django.setup()

from django_pgbroker import job  # noqa: E402
from django_pgbroker.models import ArchivedJob, JobLog  # noqa: E402
from django_pgbroker.runtime.db.notifier import close_notifier  # noqa: E402

calls = []


def work(ctx, code, fails=False):
    calls.append(code)
    if code == ord("€"):
        ctx.logger.warning("Paid 1 €")
    if fails:
        raise ValueError(chr(code))
    return chr(code)


plain, atomic = job("returns", max_attempts=1)(work), job("commits", atomic=True)(work)
call_command("migrate", verbosity=0)
for code in map(ord, "é€"):
    plain.enqueue(code), atomic.enqueue(code), plain.enqueue(code, fails=True)
call_command("pgbroker_worker", "--until-empty", stdout=StringIO())
close_notifier(60)
stored = [each.result or each.error_message or None for each in ArchivedJob.objects.order_by("id")]
logged = JobLog.objects.filter(message__startswith="Paid").values_list("message", flat=True)
print(json.dumps([len(calls), stored, list(logged)]))  # noqa: T201
