"""Create jobs with one version and check them with another. Uses only the public API of 0.2.0.

Steps run in separate processes, and pass job IDs to each other in ``ids.json``.
"""

import json
import time
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from io import StringIO
from pathlib import Path
from uuid import UUID
from zoneinfo import ZoneInfo

from django.core.management import call_command
from django.db import transaction
from django.utils import timezone

import django_pgbroker as broker
from django_pgbroker import JobHandle, JobState, outbox
from django_pgbroker.models import Job

from . import jobs, tasks

LINES = [jobs.Line("A1", Decimal("19.90"))]
LARGE = "x" * 100_000
CARD = "4111111111111111"

#: Values that keys are made of.
SCALARS = [7, "seven", "zwölf", UUID(int=7)]
VALUES = [
    *SCALARS, None, True, 0.5, [1, "a"], {"b": 1, "a": [None]}, Decimal("19.9"), datetime(2030, 1, 2, 3, tzinfo=UTC),
]  # fmt: skip
TYPED = [*VALUES, (1, 2), timedelta(seconds=90), datetime(2030, 7, 1, tzinfo=ZoneInfo("Europe/Berlin"))]

IDS = Path("ids.json")


def recall():
    return json.loads(IDS.read_text()) if IDS.exists() else {"batches": []}


def remember(**ids):
    IDS.write_text(json.dumps(recall() | ids))


def wait_for(job_id, state):
    """The test's timeout for this process ends the wait."""
    while JobHandle(job_id).status() != state:
        time.sleep(0.02)


def migrate():
    for alias in ("default", "jobs"):
        call_command("migrate", database=alias, verbosity=0)


def enqueue_batch():
    """Enqueue jobs of every kind that can run at once."""
    batches = recall()["batches"]
    number = len(batches)
    with transaction.atomic():
        batch = {
            "typed": jobs.invoice.using(tenant="acme", tags=[f"batch:{number}"]).enqueue(LINES, TYPED).id,
            "large": jobs.charge.enqueue(LARGE).id,
            "encrypted": jobs.charge.enqueue(CARD).id,
            "forwarded": jobs.report.enqueue(Decimal("19.90")).id,
            "task": tasks.add.enqueue(2, b=3).id,
            "sequence": [jobs.book.using(priority=priority).enqueue(number).id for priority in range(3)],
            "messages": [outbox.publish("partner", [number, each], key=number).id for each in range(3)],
        }
    remember(batches=[*batches, batch])


def check_batches():
    """Wait for all batches, and read their results."""
    for number, batch in enumerate(recall()["batches"]):
        assert JobHandle(batch["typed"]).wait(60) == (LINES, TYPED)
        assert [each.id for each in broker.jobs_for(f"batch:{number}", tenant="acme")] == [batch["typed"]]
        assert JobHandle(batch["large"]).wait(60) == "xxxx"
        assert JobHandle(batch["encrypted"]).wait(60) == "1111"
        assert JobHandle(batch["forwarded"]).wait(60) == Decimal("19.90")
        assert [JobHandle(each).wait(60) for each in batch["sequence"]] == [0, 1, 2]
        job_id = batch["task"].partition("-")[0]
        for each in [*batch["messages"], int(job_id)]:
            JobHandle(each).wait(60)
        # Before 0.7.0, an ID had no key.
        result = tasks.add.get_result(batch["task"] if hasattr(broker, "JobLogHandler") else job_id)
        assert (result.args, result.kwargs, result.return_value) == ([2], {"b": 3}, 5)


def enqueue_keyed():
    """Enqueue jobs that hold their keys, whether they wait or finish, and return them with their results."""
    typed = (UUID(int=7), Decimal("19.90"), TYPED[-1], LINES)
    for tenant in ("default", "acme"):
        yield jobs.settle.using(tenant=tenant, delay=3600).enqueue(*typed), None
        yield jobs.settle.using(tenant=tenant, delay=3600, idempotency_key="typed").enqueue(*typed[:3], []), None
        for number, value in enumerate(VALUES):
            # Without an annotation, newer code adds the value's type to a unique key, so 0.2.0 cannot find it.
            if recall()["has_all_keys"] or not isinstance(value, UUID | Decimal | datetime):
                yield jobs.sync.using(tenant=tenant, delay=3600).enqueue(value), value
            yield jobs.pay.using(tenant=tenant, idempotency_key=f"request-{number}").enqueue(value), value
        for value in SCALARS:
            yield jobs.refresh.using(tenant=tenant).enqueue(value), value
            yield jobs.index.using(tenant=tenant).enqueue(value), value
            yield jobs.pay.using(tenant=tenant, idempotency_key=value).enqueue(value), value
    yield jobs.report.using(idempotency_key="report").enqueue(Decimal(5)), Decimal(5)


def take_keys():
    remember(has_all_keys=not hasattr(broker, "__version__") or not Path("runs-0.2.0").exists())
    handles = [handle for handle, _ in enqueue_keyed()]
    assert not any(handle.is_duplicate for handle in handles)
    remember(keyed=[handle.id for handle in handles])


def check_keys():
    """Every repeat returns the job that ``take_keys`` created."""
    assert [(handle.id, handle.is_duplicate) for handle, _ in enqueue_keyed()] == [(i, True) for i in recall()["keyed"]]


def take_slot():
    """Start a job that takes a new account's only slot."""
    holders = recall().get("holders", [])
    holder = jobs.export.enqueue(len(holders)).id
    wait_for(holder, JobState.RUNNING)
    remember(holders=[*holders, holder])


def park():
    """Enqueue a job for the latest account of ``take_slot``, and wait until a worker has parked it."""
    parked = jobs.export.enqueue(len(recall()["holders"]) - 1).id
    wait_for(parked, JobState.PARKED)
    remember(parked=[*recall().get("parked", []), parked])


def check_parked():
    """The latest parked job still waits for its slot."""
    assert JobHandle(recall()["parked"][-1]).status() == JobState.PARKED


def release_slots():
    for account, pair in enumerate(zip(recall()["holders"], recall()["parked"], strict=True)):
        Path(f"release-{account}").touch()
        assert [JobHandle(each).wait(60) for each in pair] == [account, account]


def populate():
    """With running workers, leave a dead letter, a changed and exhausted rate limit, and a legal hold."""
    broker.set_limit("mail", rate=1, per=3600, actor="ada")
    jobs.notify.enqueue(1).wait(60)
    limited, dead = jobs.notify.enqueue(1).id, jobs.charge.enqueue(CARD, needs_fix=True).id
    wait_for(limited, JobState.PARKED)
    wait_for(dead, JobState.DEAD)
    call_command("pgbroker_holds", "place", "acme", "--reason", "audit")
    remember(limited=limited, dead=dead)


def enqueue_forwarded():
    """Leave a job that has arrived in the other database and waits there."""
    with transaction.atomic():
        remember(arrived=jobs.report.using(delay=3600).enqueue(Decimal(7)).id)
    while not Job.objects.using("jobs").filter(state=JobState.SCHEDULED).exists():
        time.sleep(0.02)


def run_for_json(line):
    call_command(*f"pgbroker_{line} --json".split(), stdout=(output := StringIO()))
    return json.loads(output.getvalue())


def finish():
    """With running workers, unblock what the other steps left and check its results."""
    ids = recall()
    assert [each["tenant"] for each in run_for_json("holds list --database default")["holds"]] == ["acme"]
    [limit] = run_for_json("limits show mail")["limits"]
    assert (limit["value"]["per_seconds"], limit["declared"]["per_seconds"]) == (3600, 60)

    # The rate limit's key is still exhausted, and the crashed worker's job still has its slot.
    also_limited = jobs.notify.enqueue(1).id
    wait_for(also_limited, JobState.PARKED)
    also_parked = jobs.export.enqueue(0).id
    wait_for(also_parked, JobState.PARKED)

    Job.objects.filter(pk__in=ids["holders"]).update(lease_expires_at=timezone.now())
    release_slots()
    assert JobHandle(also_parked).wait(60) == 0
    broker.set_limit("mail", rate=1000, per=1, burst=10, actor="ada")
    assert [JobHandle(each).wait(60) for each in (ids["limited"], also_limited)] == [1, 1]

    Path("fixed").touch()
    assert broker.redrive_jobs([ids["dead"]], actor="ada").changed == 1
    assert JobHandle(ids["dead"]).wait(60) == "1111"

    keyed = list(enqueue_keyed())
    broker.run_jobs_now(broker.JobFilter(states=("scheduled",)), actor="ada")
    assert JobHandle(ids["arrived"]).wait(60) == Decimal(7)
    for handle, result in keyed:
        assert handle.wait(60) == result
