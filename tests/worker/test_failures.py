"""Test retry rules and per-job retry policies with real workers."""

import json
from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import call_command
from django.utils import timezone

from django_pgbroker import (
    ByError,
    ConfigurationError,
    Constant,
    Delays,
    Discard,
    InvalidOption,
    InvalidPayload,
    Linear,
    Snooze,
    enqueue,
    job,
    redrive_jobs,
)
from django_pgbroker.conf import read_settings
from django_pgbroker.domain.failures.retry_preview import describe_policy
from django_pgbroker.domain.internal_headers import RETRY_HEADER
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.reclaim import Reclaimer
from django_pgbroker.models import ArchivedJob, Execution, Job, JobPayload
from tests.domain.errors import CardRefused
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions, numbers_in
from tests.worker.workers import QUICK


def test_no_retry_on_error_makes_dead_letter_after_one_attempt(declare, run_until_empty):
    @declare(no_retry_on=("tests.domain.errors.Refused",), max_attempts=9)
    def charge():
        raise CardRefused("no money")

    handle = charge.enqueue()
    run_until_empty()
    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (dead.state, dead.attempt, dead.error_message) == (JobState.DEAD, 1, "no money")
    assert mentions(dead.reason, "CardRefused", "Refused", "no_retry_on")


def test_job_type_retry_options_override_settings(declare, run_until_empty, settings):
    settings.PGBROKER = {**QUICK, "NO_RETRY_ON": ["builtins.ValueError"], "MAX_SNOOZES": 1}

    @declare(max_attempts=2)
    def plain():
        raise ValueError

    @declare(max_attempts=2, retry_on=ValueError)
    def stubborn():
        raise ValueError

    @declare()
    def sleepy():
        raise Snooze(1)

    handles = [each.enqueue() for each in (plain, stubborn, sleepy)]
    run_until_empty()
    dead = [ArchivedJob.objects.get(pk=handle.id) for handle in handles]
    assert [(each.state, each.attempt) for each in dead[:2]] == [(JobState.DEAD, 1), (JobState.DEAD, 2)]
    assert mentions(dead[0].reason.lower(), "valueerror", "no_retry_on")
    assert (dead[2].state, set(numbers_in(dead[2].reason))) == (JobState.DEAD, {2, 1})


@pytest.mark.parametrize(
    ("options", "mentioned"),
    [
        ({"retry_on": ValueError, "no_retry_on": [ValueError]}, ["ValueError", "retry_on", "no_retry_on"]),
        ({"retry_on": "ValueError"}, ["retry_on", "'ValueError'"]),
        ({"retry": 30}, ["retry", "Exponential"]),
        ({"retry": lambda: 5}, ["attempt", "<lambda>"]),
        ({"max_snoozes": 0}, ["max_snoozes"]),
    ],
)
def test_invalid_retry_options_error_names_job_type(options, mentioned):
    with pytest.raises(ConfigurationError, match=mentioning("tests.wrong", *mentioned)):
        job("tests.wrong", **options)(lambda: None)


def test_invalid_retry_settings_are_rejected():
    with pytest.raises(ConfigurationError, match=mentioning("PGBROKER", "builtins.ValueError")):
        read_settings({"RETRY_ON": [ValueError], "NO_RETRY_ON": ["builtins.ValueError"]}, ["default"])
    with pytest.raises(ConfigurationError, match=mentioning("NO_RETRY_ON", "'ValueError'")):
        read_settings({"NO_RETRY_ON": ["ValueError"]}, ["default"])


def test_discard_keeps_cause_and_redrive_resets_snooze_count(declare, run_until_empty):
    runs = []

    @declare(max_snoozes=1)
    def charge():
        runs.append(1)
        if len(runs) == 2:
            try:
                raise KeyError("account")
            except KeyError as error:
                raise Discard("the account is closed") from error
        if len(runs) in {1, 3}:
            raise Snooze(1)

    handle = charge.enqueue()
    run_until_empty()
    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (dead.state, dead.attempt, dead.reason) == (JobState.DEAD, 1, "the account is closed")
    assert "KeyError: 'account'" in Execution.objects.get(job_id=handle.id, outcome=Outcome.FAILED).traceback

    redrive_jobs([handle.id], actor="test")
    run_until_empty()
    assert handle.status() is JobState.COMPLETED
    assert len(runs) == 4


def retry_delay_of(handle):
    wait_until(lambda: handle.status() is JobState.SCHEDULED, "it waits")
    return (Job.objects.get(pk=handle.id).available_at - timezone.now()).total_seconds()


def test_per_job_policy_overrides_job_type_policy(declare, start):
    @declare(retry=Constant(600))
    def fail():
        raise ConnectionError

    handles = [
        fail.using(retry=Constant(5_000)).enqueue(),
        enqueue("tests.fail", retry=ByError({OSError: Delays([9_000])})),
        fail.enqueue(),
    ]
    start()
    waits = [retry_delay_of(handle) for handle in handles]
    assert all(
        min_wait - 60 < wait <= min_wait * 1.2 for wait, min_wait in zip(waits, (5_000, 9_000, 600), strict=True)
    )


def test_per_job_policy_applies_to_async_manual_and_later_attempts(declare, start, broker_database):
    @declare(retry=Constant(0))
    async def fail_async():
        raise ValueError

    @declare(retry=Constant(0))
    def fail():
        raise ValueError

    by_hand = fail.using(retry=Constant(5_000, jitter=0), queue="by_hand").enqueue()
    with pytest.raises(SystemExit):
        call_command("pgbroker_run", str(by_hand.id), stdout=StringIO())
    assert 4_900 < retry_delay_of(by_hand) <= 5_000

    handle = fail_async.using(retry=Linear(2_000, cap_seconds=90_000, jitter=0)).enqueue()
    start()
    assert 1_900 < retry_delay_of(handle) <= 2_000
    Job.objects.filter(pk=handle.id).update(available_at=timezone.now() - timedelta(seconds=1))
    wait_until(lambda: Execution.objects.filter(job_id=handle.id).count() == 2, "it fails again")
    assert 3_900 < retry_delay_of(handle) <= 4_000


def test_per_job_policy_is_shown_by_command_but_hidden_from_handler(declare, run_until_empty):
    seen = []

    @declare()
    def look(ctx):
        seen.append(ctx.headers)

    handle = look.using(retry=Linear(10)).enqueue()
    assert JobPayload.objects.get(pk=handle.id).headers[RETRY_HEADER]["kind"] == "linear"
    out = StringIO()
    call_command("pgbroker_jobs", "show", str(handle.id), stdout=out)
    assert describe_policy(Linear(10)) in out.getvalue()
    assert any({10, 12, 20, 24} <= set(numbers_in(line)) for line in out.getvalue().splitlines())
    run_until_empty()
    assert seen == [{}]


@pytest.mark.parametrize("policy", [lambda attempt: 5, ByError({ValueError: lambda attempt: 5}), 30])
def test_unserializable_policy_is_rejected_on_enqueue(declare, broker_database, policy):
    @declare()
    def noop():
        """Do nothing."""

    with pytest.raises(InvalidOption, match="retry"):
        noop.using(retry=policy).enqueue()
    assert not Job.objects.exists()


def test_unreadable_per_job_policy_falls_back_to_job_type_policy(declare, start):
    @declare(retry=Constant(600, jitter=0))
    def fail():
        raise ValueError

    handle = fail.using(retry=Constant(5)).enqueue()
    JobPayload.objects.filter(pk=handle.id).update(headers={RETRY_HEADER: {"kind": "of a later release"}})
    start()
    assert 500 < retry_delay_of(handle) <= 600
    failed = Execution.objects.get(job_id=handle.id)
    assert mentions(failed.reason, "KeyError")


class ReservedHeaderMiddleware:
    """Middleware that tries to set a reserved header."""

    def __init__(self, call):
        self.call = call

    def __call__(self, ctx):
        return self.call(ctx)

    @staticmethod
    def capture_headers():
        return {RETRY_HEADER: {"kind": "constant", "seconds": 0}}


def test_middleware_cannot_set_retry_header(declare, broker_database, settings):
    @declare()
    def noop():
        """Do nothing."""

    settings.PGBROKER = {"MIDDLEWARE": [f"{__name__}.ReservedHeaderMiddleware"]}
    with pytest.raises(InvalidPayload, match=mentioning(RETRY_HEADER)):
        noop.enqueue()


@pytest.mark.parametrize(("own", "low"), [(None, 600), (Constant(5_000, jitter=0), 5_000)])
def test_reclaimed_job_uses_job_or_job_type_retry_policy(declare, gateway, rows, own, low):
    @declare(retry=Constant(600, jitter=0))
    def noop():
        """Do nothing."""

    handle = noop.using(retry=own).enqueue()
    rows.run(
        "update pgbroker.job set state = 1, attempt = 1, lease_token = 5, leased_at = now(), started_at = now(),"
        " lease_expires_at = now() - interval '1 s', worker_id = 77 where id = %s",
        handle.id,
    )
    Reclaimer().tick(gateway, batch=10)
    assert low - 60 < retry_delay_of(handle) <= low


def test_show_json_includes_retry_policy_and_delays(declare, broker_database):
    @declare(retry=Delays([5, 30], jitter=0), max_attempts=3)
    def noop():
        """Do nothing."""

    out = StringIO()
    call_command("pgbroker_jobs", "show", str(noop.enqueue().id), "--json", stdout=out)
    assert json.loads(out.getvalue())["retry"] == {
        "policy": describe_policy(Delays([5, 30], jitter=0)),
        "waits": [
            {"attempt": 1, "least_seconds": 5.0, "most_seconds": 5.0},
            {"attempt": 2, "least_seconds": 30.0, "most_seconds": 30.0},
        ],
        "waits_by_error": {},
    }


def test_show_lists_retry_delays_per_error_class(declare, broker_database):
    choices = {OSError: Constant(30, jitter=0), KeyError: lambda attempt, error: error.args[0]}

    @declare(retry=ByError(choices, Constant(1, jitter=0)), max_attempts=2)
    def noop():
        """Do nothing."""

    out = StringIO()
    call_command("pgbroker_jobs", "show", str(noop.enqueue().id), stdout=out)
    lines = [line for line in out.getvalue().splitlines() if mentions(line, "builtins.OSError", "builtins.KeyError")]
    assert {1, 30} in [set(numbers_in(line)) for line in lines]
