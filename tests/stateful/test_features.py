"""Random histories of job types that combine features, and mutations that they must detect."""

import time
from dataclasses import replace

import pytest
from hypothesis import Phase, seed, settings
from hypothesis.stateful import run_state_machine_as_test

from django_pgbroker.domain.limits import deduplication
from django_pgbroker.domain.typed.identity import identify
from django_pgbroker.store import gateway as gateway_module
from django_pgbroker.store.statement import statement
from tests.stateful.feature_machine import FeatureHistories
from tests.stateful.test_job_lifecycle import DRILL_SECONDS, HISTORIES

pytestmark = pytest.mark.slow


@pytest.fixture
def run(broker):
    def run(with_seed=None, **changes):
        machine = seed(with_seed)(lambda: FeatureHistories(broker))
        changes = {"stateful_step_count": 40, "phases": [Phase.generate], **changes}
        run_state_machine_as_test(machine, settings=settings(HISTORIES, **changes))

    return run


@pytest.mark.parametrize("with_seed", [0, 1])
def test_no_call_is_lost_and_no_limit_is_broken(run, with_seed):
    FeatureHistories.seen.clear()
    run(with_seed=with_seed, max_examples=15)
    assert any(name.startswith("duplicate") for name in FeatureHistories.seen)


@pytest.mark.drill
def test_no_call_is_lost_and_no_limit_is_broken_in_longer_histories(run):
    FeatureHistories.seen.clear()
    until = time.monotonic() + 2 * DRILL_SECONDS
    run(with_seed=0, max_examples=30)
    while time.monotonic() < until:
        run(max_examples=20, stateful_step_count=80, derandomize=False)

    merges = {f"duplicate of a {name} job" for name in ("ignore", "replace", "debounce")}
    assert {*merges, "cancel of a running job", "redrive", "edit", "deploy"} <= {*+FeatureHistories.seen}


#: Statements with one fault each: the name, the text to cut out, its replacement, and the rule that it breaks.
MUTANTS = [
    ("describe_key_holders", "cancel_requested_at is not null", "false", "a cancelled job absorbed a call"),
    ("replace_jobs", "new.expires_at,", "least(job.expires_at, new.expires_at),", "a call expired early"),
    ("extend_expiry", "greatest(job.expires_at,", "least(job.expires_at,", "a call expired early"),
    ("lock_job_keys", "trim_scale(", "abs(", "limit was broken"),
]


def test_each_mutation_still_applies_to_its_statement():
    assert [(name, cut) for name, cut, _, _ in MUTANTS if cut not in statement(name).text] == []


@pytest.mark.drill
@pytest.mark.parametrize("mutant", MUTANTS, ids=[name for name, *_ in MUTANTS])
def test_mutated_statement_is_detected(run, monkeypatch, mutant):
    name, cut, instead, rule = mutant
    broken = replace(statement(name), text=statement(name).text.replace(cut, instead))
    monkeypatch.setattr(gateway_module, "statement", lambda asked: broken if asked == name else statement(asked))

    with pytest.raises(AssertionError, match=rule):
        run(with_seed=0, max_examples=400, print_blob=False, report_multiple_bugs=False)


@pytest.mark.drill
def test_key_that_ignores_argument_class_is_detected(run, monkeypatch):
    monkeypatch.setattr(deduplication, "identify", lambda value, *_: identify(value))

    with pytest.raises(AssertionError, match=r"taken for a duplicate|passed for a repeat"):
        run(with_seed=0, max_examples=400, print_blob=False, report_multiple_bugs=False)
