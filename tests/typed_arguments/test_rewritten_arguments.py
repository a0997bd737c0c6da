"""Arguments keep their order when they are stored again, and a recorded order is never taken for a change."""

import json
from io import StringIO

import pytest
from cryptography.fernet import Fernet
from django.core.management import call_command

from django_pgbroker import clone_job, create_schedule, edit_job, run_schedule_now
from django_pgbroker.operations.doctor.runner import run_checks
from django_pgbroker.operations.schedules.sync import sync_schedules
from django_pgbroker.testing import run_jobs

pytestmark = pytest.mark.usefixtures("broker_database")

NEW, OLD = (Fernet.generate_key().decode() for _ in range(2))
ROW = {"surname": "Lovelace", "email": "ada@example.com", "id": 7}
ARGUMENTS = {"card": "4242", **ROW, "row": ROW}


def reencrypt():
    call_command("pgbroker_reencrypt", "--json", stdout=(output := StringIO()))
    return json.loads(output.getvalue())


@pytest.mark.parametrize("sensitive", [[], ["card"]], ids=["plain", "sensitive"])
@pytest.mark.parametrize("way", ["schedule", "rotated schedule", "edit", "clone", "changed clone", "rotated job"])
def test_keywords_keep_their_order(declare, settings, way, sensitive):
    settings.PGBROKER, seen = {"ENCRYPTION_KEYS": [OLD]}, []
    bill = declare("tests.bill", sensitive=sensitive)(lambda card, row, **rest: seen.append([*row, *rest]))

    if "schedule" in way:
        create_schedule("bill", {"job": "tests.bill", "every": 3600, "arguments": ARGUMENTS}, actor="ops")
    else:
        job_id = bill.enqueue(**ARGUMENTS).id
    if "rotated" in way:
        settings.PGBROKER = {"ENCRYPTION_KEYS": [NEW, OLD]}
        reencrypt()
        assert reencrypt() == {"jobs": 0, "schedules": 0, "skipped": []}
    if "schedule" in way:
        run_schedule_now("bill", actor="ops")
    elif "rotated" not in way:
        change = edit_job if way == "edit" else clone_job
        change(job_id, arguments=None if way == "clone" else {**ARGUMENTS, "id": 8}, actor="ops")
    run_jobs()

    assert seen == [[*ROW, *ROW]] * (2 if "clone" in way else 1)


@pytest.mark.parametrize("sensitive", [[], ["card"], ["email"], ["row"]], ids=str)
def test_a_declared_schedule_changes_only_with_its_order(declare, settings, sensitive):
    declare("tests.bill", sensitive=sensitive)(lambda card, row, **rest: None)

    for arguments in (ARGUMENTS, {"id": 7, **ARGUMENTS}):
        schedule = {"job": "tests.bill", "every": 3600, "arguments": arguments}
        settings.PGBROKER = {"ENCRYPTION_KEYS": [OLD], "SCHEDULES": {"bill": schedule}}
        first, second = sync_schedules(), sync_schedules()

        assert ("bill" in [*first.created, *first.changed], "bill" in second.changed) == (True, False)
        assert "definition differs" not in str(run_checks("default"))
