"""Random histories with limits, and mutated statements that they must detect."""

import time
from dataclasses import replace

import pytest
from hypothesis import Phase, seed, settings
from hypothesis.stateful import run_state_machine_as_test

from django_pgbroker import Exponential
from django_pgbroker.store import gateway as gateway_module
from django_pgbroker.store.statement import statement
from tests.stateful.database import pack
from tests.stateful.limit_machine import DECLARED, PACK, PER_ACCOUNT, SYNC, TENANTS, LimitHistories, Subject
from tests.stateful.machine import EnqueueRequest
from tests.stateful.test_job_lifecycle import DRILL_SECONDS, HISTORIES
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:A duplicate of a unique:RuntimeWarning")]


@pytest.fixture
def run(broker, declare):
    for name, options in DECLARED.items():
        declare(name, retry=Exponential(), **options)(pack)
    broker.job_types[SYNC] = broker.rows.job_type(SYNC)
    for name in TENANTS:
        broker.rows.run("insert into pgbroker.tenant (name) values (%s) on conflict do nothing", name)

    def run(with_seed=None, **changes):
        machine = seed(with_seed)(lambda: LimitHistories(broker))
        run_state_machine_as_test(machine, settings=settings(HISTORIES, **changes))

    return run


def test_limits_sequences_and_unique_keys_hold_in_random_histories(run):
    run(with_seed=0, max_examples=8, stateful_step_count=60, phases=[Phase.generate])


def test_a_replayed_history_parks_its_jobs_on_the_same_keys(run, broker):
    """Hypothesis replays a failing history, and reports an error of its own if that takes another course."""
    parked_on = set()
    for _ in range(8):
        history = LimitHistories(broker)
        order = EnqueueRequest(3, "fast", PACK, 0, 0, None, 1), Subject(PACK, "default", 1)
        history.begin([order], None, {PER_ACCOUNT: 1, "warehouse": 1, "tenant:*": 1})
        history.claim_all_that_fit()
        parked_on.add(
            broker.rows.one(
                "select min(name) from pgbroker.job join pgbroker.limit_key on limit_key.id = parked_on"
                " join pgbroker.job_limit on job_limit.id = limit_id"
            )
        )
    assert parked_on in ({PER_ACCOUNT}, {"warehouse"}, {"tenant:*"})


@pytest.mark.drill
def test_limits_sequences_and_unique_keys_hold_in_long_histories(run):
    until = time.monotonic() + DRILL_SECONDS / 2
    while time.monotonic() < until:
        run(max_examples=10, stateful_step_count=200, derandomize=False, phases=[Phase.generate])


#: Statements with one fault each: the name, the text to cut out, and its replacement.
MUTANTS = [
    ("admit_jobs", "room - cost_ahead >= price", "room >= price"),
    ("admit_jobs", "having bool_and(", "having bool_or("),
    ("admit_jobs", "then job_id > head_id", "then false"),
    ("admit_jobs", "then 1 - cardinality(running.job_ids)", "then 1"),
    ("admit_jobs", "job_ids || array_agg(job_id)", "job_ids[:0] || array_agg(job_id)"),
    ("admit_jobs", "set state = 4,", "set state = 4, attempt = attempt + 1,"),
    ("admit_jobs", "and (rank <= free or not needs_free_slot)", ""),
    ("lock_job_keys", "where scope = 2 and", "where false and"),
    ("lock_job_keys", "given -> argument", "'{}'::jsonb -> argument"),
    ("lock_job_keys", "and own.kind = job_limit.kind", "and false"),
    ("wake_parked_jobs", "where is_sequence and jobs > 0", "where false"),
    ("wake_parked_jobs", "parked_on = null", "parked_on = null, claim_order = pgbroker.clock()"),
    ("find_awaited_keys", "where room >= next_cost", "where room > next_cost"),
    ("count_running_jobs", "group by 1, 2, 3, 4", "and false group by 1, 2, 3, 4"),
    ("prune_limit_keys", "where cardinality(job_ids) = 0", "where true"),
    ("claim_fair_jobs", "limit shares.jobs", "limit 0"),
    ("find_key_holders", "job.expires_at > pgbroker.clock()", "false"),
    ("take_job_keys", "set job_id = excluded.job_id, ", "set "),
]


def test_each_mutation_still_applies_to_its_statement():
    assert [(name, cut) for name, cut, _ in MUTANTS if cut not in statement(name).text] == []


@pytest.mark.drill
@pytest.mark.parametrize(("name", "cut", "instead"), MUTANTS, ids=[f"{name}: {cut[:40]}" for name, cut, _ in MUTANTS])
def test_mutated_statement_is_detected(run, monkeypatch, name, cut, instead):
    sound = statement(name)
    broken = replace(sound, text=sound.text.replace(cut, instead))
    monkeypatch.setattr(gateway_module, "statement", lambda asked: broken if asked == name else statement(asked))

    with pytest.raises((AssertionError, ExceptionGroup)):
        run(max_examples=150, phases=[Phase.generate], print_blob=False, derandomize=True)
