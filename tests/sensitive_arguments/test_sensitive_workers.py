"""Workers redact what handlers report, and wait for missing keys."""

import sys
import traceback
from importlib import import_module

import pytest

from django_pgbroker import CircuitBreaker, EncryptionKeyUnavailable, JobState, job, run_jobs_now
from django_pgbroker.models import ArchivedJob, Execution, Job, JobPayload, Tenant
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.testing import run_jobs
from tests.maintenance.waiting import wait_until
from tests.sensitive_arguments import keys
from tests.sensitive_arguments.keys import CARD, MARKER, NEW, OLD
from tests.sensitive_arguments.leaks import command, leak, leak_async

pytestmark = pytest.mark.usefixtures("no_leaks")


def assert_redacted():
    dead = ArchivedJob.objects.get()
    assert (dead.reason, dead.progress["stage"]) == ("bad [redacted]", "[redacted]")
    assert "KeyError: '[redacted]'" in Execution.objects.get().traceback


@pytest.mark.parametrize(("handler", "atomic"), [(leak, False), (leak, True), (leak_async, False)])
def test_errors_logs_and_hooks(declare, run_until_empty, seen, caplog, *, handler, atomic):
    def on_dead(failure):
        seen.append(failure.arguments)
        raise ValueError(failure)

    declare(handler, on_dead=on_dead, atomic=atomic).enqueue({"numbers": [CARD]})
    run_until_empty()
    assert flush_signals(30)
    assert_redacted()
    assert seen == [{"card": {"numbers": [CARD]}}]
    assert {"job.dead", "hook.failed"} <= {getattr(each, "event", None) for each in caplog.records}
    assert [each.funcName for each in caplog.records if "charging" in each.message] == ["leak"]


@pytest.mark.slow
def test_child_process(run_until_empty, monkeypatch, capfd):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", keys.__name__)
    import_module("tests.sensitive_arguments.leaking_child").leak_in_child.enqueue({"numbers": [CARD]})
    run_until_empty()
    assert_redacted()
    output = "".join(capfd.readouterr())
    assert "[redacted]" in output
    assert MARKER not in output


def test_chunk_redacts_the_values_of_all_its_jobs(declare, configure, seen):
    def handler(jobs):
        seen.extend(each.arguments["card"] for each in jobs)
        raise ValueError(seen)

    charge = declare(handler, chunk=10, arguments=dict, max_attempts=1)
    unreadable = charge.enqueue(card=CARD)
    configure(ENCRYPTION_KEYS=[NEW])
    charge.enqueue_many({"card": f"{MARKER}{n}"} for n in range(2))
    run_jobs(raise_errors=False)
    assert len(seen) == ArchivedJob.objects.count() == 2
    assert Job.objects.get().pk == unreadable.id


@pytest.mark.parametrize("fault", [[], [NEW], f"{keys.__name__}.failing", f"{keys.__name__}.malformed", "package"])
def test_job_waits_for_a_worker_with_the_key(declare, configure, start, seen, caplog, *, fault):
    charge = declare(max_attempts=1, max_snoozes=1, breaker=CircuitBreaker(failures=1))
    handle = charge.enqueue(1, CARD)
    with pytest.MonkeyPatch.context() as patch:
        if fault == "package":
            patch.setitem(sys.modules, "cryptography.fernet", None)
        else:
            configure(ENCRYPTION_KEYS=fault)
        if fault != [NEW]:
            with pytest.raises(EncryptionKeyUnavailable) as caught:
                charge.enqueue(2, CARD)
            assert OLD not in str(traceback.format_exception(caught.value))
        worker = start()
        for count in (1, 2, 3):
            run_jobs_now(handle.id, actor="ops")
            wait_until(lambda count=count: Execution.objects.count() == count, "postponed")
        worker.drain()
    waiting, last = Job.objects.get(), Execution.objects.latest("lease_token")
    assert (waiting.state, waiting.attempt, waiting.snoozes, seen) == (JobState.SCHEDULED, 0, 0, [])
    assert (waiting.available_at - last.finished_at).total_seconds() >= 30
    assert caplog.text.count("job.key_unavailable") == 1
    assert last.reason.partition(": ")[2] in " ".join(command("jobs", "show", handle.id).split())
    configure(ENCRYPTION_KEYS=[OLD])
    run_jobs_now(handle.id, actor="ops")
    start(until_empty=True).join()
    assert seen == [CARD]


def test_handler_that_cannot_encrypt_fails(declare, configure):
    charge = declare()
    job("shop.parent", max_attempts=1)(lambda: charge.enqueue(1, CARD)).enqueue()
    configure(ENCRYPTION_KEYS=[])
    assert [each.state for each in run_jobs(raise_errors=False)] == [JobState.DEAD]


def test_token_is_bound_to_its_tenant_and_name(declare, seen):
    charge = declare()
    original, foreign, renamed = (charge.using(tenant=name).enqueue(1, CARD) for name in ("acme", "bolt", "acme"))
    stored = JobPayload.objects.get(pk=original.id).arguments
    JobPayload.objects.filter(pk=foreign.id).update(arguments=stored)
    moved = {"order": 1, "card": "", "pgbroker.encrypted": {"note": stored["pgbroker.encrypted"]["card"]}}
    JobPayload.objects.filter(pk=renamed.id).update(arguments=moved)
    run_jobs()
    assert (seen, Job.objects.count()) == ([CARD], 2)


def test_destroying_a_tenants_key(declare, configure, start, seen, monkeypatch):
    async def handler(card):
        seen.append(card)

    def for_tenant(name):
        Tenant.objects.count()  # Raises on the event loop.
        return vault.get(name, [])

    vault = {"acme": [OLD], "bolt": [NEW]}
    monkeypatch.setattr(keys, "for_tenant", for_tenant, raising=False)
    configure(ENCRYPTION_KEYS=f"{keys.__name__}.for_tenant")
    charge = declare(handler)
    for name in vault:
        charge.using(tenant=name).enqueue(MARKER + name)
    del vault["acme"]
    start()
    wait_until(lambda: Execution.objects.count() == 2, "both claimed")
    assert (seen, Job.objects.get().tenant.name) == ([MARKER + "bolt"], "acme")
