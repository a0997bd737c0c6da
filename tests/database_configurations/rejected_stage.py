"""Run a job whose stage Python can encode in EUC_JP, but PostgreSQL can't, and print the jobs' stages as JSON."""

import json
from io import StringIO

import django
from django.core.management import call_command

django.setup()

from django_pgbroker import job  # noqa: E402
from django_pgbroker.runtime.db.notifier import close_notifier  # noqa: E402


@job("stage")
def report(ctx, is_rejected):
    ctx.progress(1, 1, stage="£" * 200 if is_rejected else "完了")


call_command("migrate", verbosity=0)
first = report.enqueue(is_rejected=True)
second = report.using(depends_on=[first]).enqueue(is_rejected=False)
call_command("pgbroker_worker", "--until-empty", stdout=StringIO())
close_notifier(60)
print(json.dumps([[each.status().name, each.progress().stage] for each in (first, second)]))  # noqa: T201
