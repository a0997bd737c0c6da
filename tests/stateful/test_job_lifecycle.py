"""Random histories of the job lifecycle, and mutated statements that they must detect."""

import os
import time
from dataclasses import replace

import psycopg
import pytest
from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis.stateful import run_state_machine_as_test

from django_pgbroker.store import gateway as gateway_module
from django_pgbroker.store.statement import statement
from tests.stateful.database import HistoryDatabase
from tests.stateful.machine import Histories

pytestmark = pytest.mark.slow

#: How long a drill runs. Set the DRILL_SECONDS environment variable to change it.
DRILL_SECONDS = float(os.environ.get("DRILL_SECONDS", "120"))

HISTORIES = settings(
    max_examples=10,
    stateful_step_count=100,
    deadline=None,
    database=None,
    print_blob=True,
    suppress_health_check=list(HealthCheck),
)


def run(broker: HistoryDatabase, with_settings: settings, with_seed: int | None = None) -> int:
    """Run histories, and return how many steps they took."""
    before = Histories.steps
    run_state_machine_as_test(seed(with_seed)(lambda: Histories(broker)), settings=with_settings)
    return Histories.steps - before


def test_the_tables_equal_the_model_after_each_random_step(broker):
    steps = 0
    while steps < 700:
        steps += run(broker, HISTORIES, with_seed=steps)


@pytest.mark.drill
def test_tables_equal_model_in_long_histories(broker):
    until = time.monotonic() + DRILL_SECONDS
    long = settings(HISTORIES, stateful_step_count=300, max_examples=20, derandomize=False)
    while time.monotonic() < until:
        run(broker, long)


#: Statements with one fault each: the name, the text to cut out, and its replacement.
MUTANTS = [
    ("acknowledge_jobs", "and lease_token = (%(tokens)s::bigint[])[width_bucket(id, %(ids)s::bigint[])]", ""),
    ("claim_jobs", "and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)", ""),
    ("promote_jobs", "and available_at <= pgbroker.clock()", ""),
    ("acknowledge_jobs", "else array[0, 4, 7]", "else array[4, 7]"),
    ("acknowledge_jobs", "and outcome > 0\n)", "and outcome > 0 and next_state >= 10\n)"),
    ("acknowledge_jobs", "secs => (priority) *", "secs => 0 *"),
    ("claim_jobs", "and expires_at > pgbroker.clock()", ""),
    ("claim_jobs", "(lapses = 0 or rank <=", "(lapses >= 0 or rank <="),
    ("expire_jobs", "state <> 1 and", ""),
    ("redrive_jobs", "then deaths else 0 end", "then deaths else deaths end"),
    ("postpone_jobs", "and expires_at > %(run_at)s::timestamptz", ""),
    ("move_jobs", "secs => (priority) *", "secs => 0 *"),
    ("run_jobs_now", "claim_order = (pgbroker.clock())", "claim_order = (claim_order)"),
    ("renew_leases", "and lease_token = (%(tokens)s::bigint[])[width_bucket(id, %(ids)s::bigint[])]", ""),
]


def test_each_mutation_still_applies_to_its_statement():
    """The drill below does not run in CI, so this test reports SQL changes that would break it."""
    assert [(name, cut) for name, cut, _ in MUTANTS if cut not in statement(name).text] == []


@pytest.mark.drill
@pytest.mark.parametrize(("name", "cut", "instead"), MUTANTS, ids=[f"{name}: {cut[:40]}" for name, cut, _ in MUTANTS])
def test_mutated_statement_is_detected(broker, monkeypatch, name, cut, instead):
    sound = statement(name)
    broken = replace(sound, text=sound.text.replace(cut, instead))
    monkeypatch.setattr(gateway_module, "statement", lambda asked: broken if asked == name else statement(asked))

    # Hypothesis raises an AssertionError for one failure and an ExceptionGroup for several.
    with pytest.raises((AssertionError, ExceptionGroup, psycopg.Error)):
        run(
            broker, settings(HISTORIES, max_examples=2_000, phases=[Phase.generate], print_blob=False, derandomize=True)
        )
