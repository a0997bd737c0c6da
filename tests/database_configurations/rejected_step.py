"""Run a job with a step whose result LATIN1 lacks, and print the calls and a later attempt's result as JSON."""

import json
from io import StringIO

import django
from django.core.management import call_command
from django.db import transaction

django.setup()

from django_pgbroker import Constant, job  # noqa: E402
from django_pgbroker.runtime.db.notifier import close_notifier  # noqa: E402

calls = []


@job("steps", retry=Constant(0))
def checkout(ctx):
    with transaction.atomic():
        ctx.run_step("pay", lambda: calls.append("pay") or "€")
        # LATIN1 sorts these keys in another order than UTF-8.
        row = ctx.run_step("row", lambda: calls.append("row") or {"ab": 1, "é": 2})
    if ctx.attempt == 1:
        raise ValueError("Once more")
    return [*row]


call_command("migrate", verbosity=0)
handle = checkout.enqueue()
call_command("pgbroker_worker", "--until-empty", stdout=StringIO())
close_notifier(60)
print(json.dumps([calls, handle.result()]))  # noqa: T201
