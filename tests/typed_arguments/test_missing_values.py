"""Work is never repeated because its value can't be stored. Only code that needs the value fails."""

import json
import logging
from dataclasses import dataclass
from decimal import Decimal

import pytest
from django.contrib.auth.models import User
from django.db import connection, transaction

from django_pgbroker import JobFailed, JobState, ResultNotStored, chain
from django_pgbroker.models import ArchivedJob
from django_pgbroker.runtime.db import session_limits
from django_pgbroker.testing import FakeJobContext, run_jobs
from tests.messages import mentions
from tests.typed_arguments import random_values

pytestmark = pytest.mark.usefixtures("broker_database")


def make_local_instance():
    @dataclass
    class Local:
        total: int

    return Local(1)


UNSTORABLE = {
    "object": object,
    "queryset": User.objects.all,
    "model": User,
    "generator": lambda: (each for each in "ab"),
    "nan": lambda: [float("nan")],
    "NUL": lambda: {"a\x00": "\ud800"},
    "local class": make_local_instance,
    "too large": lambda: "x" * 2**24,
}


def test_a_step_runs_once_and_a_job_that_ignores_its_result_completes(declare, run, caplog):
    calls, results = [], []

    @declare()
    def checkout(ctx, kind: str):
        def pay():
            calls.append(kind)
            return UNSTORABLE[kind]()

        with transaction.atomic():
            receipt = ctx.run_step("pay", pay)
            ctx.save_cursor(UNSTORABLE[kind]())
        if ctx.attempt == 1:
            results.append(type(receipt).__name__ == type(ctx.cursor).__name__ != "MissingValue")
        if ctx.attempt < 3:
            raise ValueError("Once more")
        return receipt

    with caplog.at_level(logging.WARNING):
        handles = [checkout.enqueue(kind) for kind in UNSTORABLE]
        run()

    assert (sorted(calls), results) == (sorted(UNSTORABLE), [True] * len(UNSTORABLE))
    assert {each.status() for each in handles} == {JobState.COMPLETED}
    with pytest.raises(ResultNotStored, match="'pay'"):
        handles[0].result()
    assert any(getattr(each, "event", "") == "result.not_stored" and "'pay'" in each.message for each in caplog.records)


@pytest.mark.parametrize("place", ["run_step", "step", "cursor"])
def test_a_later_attempt_that_needs_the_value_is_the_last(declare, run, place):
    attempts = []

    @declare(max_attempts=5)
    def checkout(ctx):
        attempts.append(ctx.attempt)
        if ctx.attempt == 1:
            ctx.save_cursor(ctx.run_step("pay", User))
            raise ValueError("Once more")
        if place == "step":
            with ctx.step("pay") as step:
                return step.result
        return ctx.cursor if place == "cursor" else ctx.run_step("pay", pytest.fail).pk

    handle = checkout.enqueue()
    run()

    assert attempts == [1, 2]
    with pytest.raises(JobFailed) as failed:
        handle.result()
    assert mentions(str(failed.value), "ResultNotStored", "cursor" if place == "cursor" else "'pay'")


@pytest.mark.parametrize(
    "use",
    [
        *(bool, str, int, float, len, list, hash, json.dumps, "{}".format, round, abs),
        lambda value: value["id"],
        lambda value: value == 1,
        lambda value: value < 1,
        lambda value: 2 * value,
        lambda value: Decimal(1) + value,
        lambda value: isinstance(value, dict),
        lambda value: json.dumps({"charge": value}),
        lambda value: User.objects.filter(pk=value),
    ],
)
def test_any_use_of_a_missing_result_names_its_step(use):
    missing = FakeJobContext(steps={"pay": object()}).run_step("pay", pytest.fail)

    assert "'pay'" in repr(missing)
    with pytest.raises(ResultNotStored, match="'pay'"):
        use(missing)


@pytest.mark.parametrize("is_shared", [False, True], ids=["own session", "behind a pooler"])
@pytest.mark.parametrize("is_atomic", [False, True])
def test_a_statement_timeout_does_not_cancel_a_large_value(declare, run_until_empty, monkeypatch, is_atomic, is_shared):
    def read_timeout():
        with connection.cursor() as cursor:
            cursor.execute("select current_setting('statement_timeout')")
            return cursor.fetchone()[0]

    monkeypatch.setattr(session_limits, "is_shared", lambda _: is_shared)
    value = "x" * 100_000

    @declare(statement_timeout=41, atomic=is_atomic, max_attempts=1)
    def export(ctx):
        with transaction.atomic():
            ctx.run_step("in a transaction", lambda: value)
            after = read_timeout()
        return [ctx.run_step("outside", lambda: value), after, read_timeout()]

    table = "archived_job" if is_atomic else "job_step"
    with connection.cursor() as cursor:
        cursor.execute(
            "create function public.is_too_slow() returns trigger language plpgsql as $$ begin "
            "if current_setting('statement_timeout') = '41s' then raise query_canceled; end if; return null; end $$;"
            f"create trigger is_too_slow after insert on pgbroker.{table} execute function public.is_too_slow()"
        )
    try:
        handle = export.enqueue()
        run_until_empty()
    finally:
        with connection.cursor() as cursor:
            cursor.execute("drop function public.is_too_slow cascade")

    assert handle.result() == [value, "41s", "41s"]


def test_a_missing_result_cannot_be_enqueued(declare):
    missing = FakeJobContext(steps={"pay": object()}).run_step("pay", pytest.fail)

    with pytest.raises(ResultNotStored, match="'pay'"):
        declare("tests.next")(lambda charge: None).enqueue({"charge": missing})


def test_a_step_whose_class_is_gone_is_not_repeated(declare, monkeypatch):
    attempts = []

    @declare(max_attempts=5)
    def checkout(ctx):
        receipt = ctx.run_step("pay", lambda: attempts.append(ctx.attempt) or random_values.Box(1))
        if ctx.attempt == 1:
            monkeypatch.delattr(random_values, "Box")
            declare("tests.deployed")(lambda: None)
            raise ValueError("Once more")
        return receipt.second

    handle = checkout.enqueue()
    run_jobs(raise_errors=False)

    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (attempts, dead.state, dead.attempt) == ([1], JobState.DEAD, 2)
    assert mentions(dead.error_message, "'pay'", "Box")


def test_the_next_job_of_a_chain_fails_once_if_it_reads_the_missing_result(declare, run):
    calls = []
    first = declare("tests.first")(lambda: calls.append("first") or object())
    ignores = declare("tests.ignores")(lambda: calls.append("ignores") or object())
    reads = declare("tests.reads")(lambda ctx: calls.append("reads") or ctx.results)

    handle = chain(first.s(), ignores.s(), reads.s()).enqueue()
    run()

    assert calls == ["first", "ignores", "reads"]
    with pytest.raises(JobFailed, match=rf"Job {handle.id - 1}\b"):
        handle.result()


def test_the_other_results_of_a_job_stay_readable(declare):
    produce = declare("tests.produce")(lambda is_good: 7 if is_good else object())
    good, bad = produce.using(key="good").enqueue(True), produce.using(key="bad").enqueue(False)

    @declare(max_attempts=1)
    def collect(ctx):
        results = ctx.results
        for read in (list, sum, lambda _: results[1], lambda _: results.by_name["bad"], lambda _: {**results.by_id}):
            with pytest.raises(ResultNotStored, match=rf"Job {bad.id}\b"):
                read(results)
        return [len(results), results[0], results.by_name["good"], results.by_id[good.id]]

    handle = collect.using(depends_on=[good, bad]).enqueue()
    run_jobs()

    assert handle.result() == [2, 7, 7, 7]
