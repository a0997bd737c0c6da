"""Random workflows checked against a model. Jobs complete, fail, and are cancelled, redriven or released."""

import random
import time
from dataclasses import replace
from functools import partial
from itertools import count

import psycopg
import pytest
from django.db import connection

from django_pgbroker.domain.errors import CyclicDependency, GroupSealed, SelfDependency
from django_pgbroker.domain.records import AttemptResult, ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.workflows.completion import at_least, share
from django_pgbroker.domain.workflows.dependencies import Dependency
from django_pgbroker.domain.workflows.dependency_states import Callback, CompletionPolicy, GroupState, OnFailure
from django_pgbroker.models import ArchivedJob, Job, JobDependency, ParentEnding, RunGroup, RunGroupDelta
from django_pgbroker.operations.actions.jobs import cancel_jobs, redrive_jobs, release_jobs
from django_pgbroker.operations.job_types import job
from django_pgbroker.operations.workflows.run_groups import open_group
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store import gateway as gateway_module
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.store.statement import statement
from django_pgbroker.store.workflows.dependents import process_dependency_updates, send_release_dependents
from django_pgbroker.store.workflows.run_groups import aggregate_groups, find_uncounted_groups
from tests.fixtures.database import empty_broker_tables
from tests.maintenance.rows import Rows
from tests.stateful.test_job_lifecycle import DRILL_SECONDS
from tests.stateful.workflow_model import Model, ModelEdge, ModelGroup, ModelJob

pytestmark = pytest.mark.slow

STEPS = 60
POLICIES = ["all", "any", "all_finished", at_least(2), share(0.5)]
MEANINGS = {
    "all": (CompletionPolicy.ALL, None), "any": (CompletionPolicy.ANY, None),
    "all_finished": (CompletionPolicy.ALL_FINISHED, None), at_least(2): (CompletionPolicy.AT_LEAST, 2),
    share(0.5): (CompletionPolicy.SHARE, 0.5),
}  # fmt: skip
ERROR = ErrorRecord("builtins.ValueError", "no", "Traceback", 4711)


class Workflows:
    """Applies every step to both the database and the model."""

    def __init__(self, choose: random.Random, gateway, job_type, names) -> None:
        self.choose, self.gateway, self.job_type = choose, gateway, job_type
        self.model = Model()
        self.handles: dict[int, object] = {}
        self.queue_id, self.type_id, self.worker_id = names
        self.log: list[str] = []

    def step(self) -> None:
        acts = (
            [self.enqueue] * 5 + [self.run] * 6 + [self.open_group, self.seal, self.cancel, self.redrive, self.release]
        )
        act = self.choose.choice(acts)
        act()
        if self.choose.random() < 0.6:
            self.update_dependents()
            self.compare()

    # ---------------------------------------------------------------------------------------- steps

    def enqueue(self) -> None:
        edges = [self._draw_edge() for _ in range(self.choose.choice([0, 1, 1, 2, 3]))]
        edges = list({edge.parent: edge for edge in edges if edge}.values())
        group = self.choose.choice([None, None, *self.model.groups])
        depends_on = [Dependency(self._target(edge.parent), on_failure=edge.on_failure.label) for edge in edges]
        handle = None if group is None else self.handles[group]
        made, refusal = self._try(lambda: self.job_type.using(depends_on=depends_on, group=handle).enqueue())
        if isinstance(refusal, SelfDependency | CyclicDependency):  # Maintenance may be about to break the cycle.
            self.update_dependents()
            made, refusal = self._try(lambda: self.job_type.using(depends_on=depends_on, group=handle).enqueue())
        is_sealed = group is not None and self.model.groups[group].sealed
        closes = group is not None and self._closes_cycle(edges, group)
        assert (refusal is not None) == (is_sealed or closes), f"{group}, {edges}: {refusal!r}\n{self.history_log}"
        assert is_sealed or not isinstance(refusal, GroupSealed)
        if made is None:
            return
        self.log.append(
            f"job {made.id} in {group} waits for {[(*each.parent, each.on_failure.label) for each in edges]}"
        )
        self.model.jobs[made.id] = ModelJob(made.id, edges, group)
        self.model.update_dependents()

    def _try(self, enqueue):
        try:
            return enqueue(), None
        except (SelfDependency, CyclicDependency, GroupSealed) as refusal:
            return None, refusal

    def _closes_cycle(self, edges, group) -> bool:
        own = self.model.ancestors(group)
        return any(not self._is_over(edge.parent) and self.model.waits_for(edge.parent) & own for edge in edges)

    def _is_over(self, node) -> bool:
        kind, each = node
        if kind == "job":
            return self.model.jobs[each].state is JobState.COMPLETED
        return self.model.groups[each].state is GroupState.COMPLETED

    def _draw_edge(self) -> ModelEdge | None:
        nodes = [("job", each) for each in list(self.model.jobs)[-12:]] + [
            ("group", each) for each in self.model.groups
        ]
        return ModelEdge(self.choose.choice(nodes), self.choose.choice(list(OnFailure))) if nodes else None

    def _target(self, node):
        kind, each = node
        return each if kind == "job" else self.handles[each]

    def open_group(self) -> None:
        policy = self.choose.choice(POLICIES)
        parents = [each for each in self.model.groups.values() if not each.sealed]
        parent = self.choose.choice([None, None, *parents])
        empty = self.choose.random() < 0.3
        callbacks = self.choose.sample(list(Callback), self.choose.randint(0, 3))
        made = open_group(
            f"group-{len(self.model.groups)}", completion=policy, fails_when_empty=empty,
            parent=None if parent is None else self.handles[parent.id],
            **{f"on_{each.name.lower()}": self.job_type.s() for each in callbacks},
        )  # fmt: skip
        self.log.append(f"group {made.id} {policy} in {parent and parent.id}, {callbacks}")
        self.handles[made.id] = made
        meaning, threshold = MEANINGS[policy]
        self.model.groups[made.id] = ModelGroup(
            made.id, meaning, threshold, None if parent is None else parent.id, empty
        )
        for edge in JobDependency.objects.filter(depends_on_group=made.id):
            waiting = ModelEdge(("group", made.id), OnFailure(edge.on_failure), Callback(edge.callback))
            self.model.jobs[edge.job_id] = ModelJob(edge.job_id, [waiting], None)

    def seal(self) -> None:
        unsealed = [each for each in self.model.groups.values() if not each.sealed]
        if unsealed:
            group = self.choose.choice(unsealed)
            self.handles[group.id].seal()
            self.log.append(f"sealed {group.id}")
            group.sealed = True
            self.model.update_dependents()

    def run(self) -> None:
        """Claim some pending jobs and record their outcomes, as a worker's poll cycle does."""
        self.update_dependents()
        with self.gateway.transaction():
            claims = claim_jobs(
                self.gateway, queue_id=self.queue_id, job_type_ids=[self.type_id], batch=self.choose.randint(1, 4),
                lease_seconds=60, worker_id=self.worker_id,
            )  # fmt: skip
        for claim in claims:
            assert self.model.jobs[claim.id].state is JobState.PENDING, (
                f"job {claim.id} ran too early\n" + self.history_log
            )
            assert claim.run_group_id == self.model.jobs[claim.id].group
        results = [self._choose_result(claim) for claim in claims]
        if not results:
            return
        with self.gateway.transaction():
            report = acknowledge_jobs(self.gateway, results)
            send_release_dependents(
                self.gateway, sorted(each.job_id for each in results if each.next_state is JobState.COMPLETED)
            )
        assert not report.busy
        assert not report.stale
        for result in results:
            job_row = self.model.jobs[result.job_id]
            job_row.state = result.next_state
            job_row.runs += 1
            self.log.append(f"job {result.job_id} is {result.next_state}")
        self.model.update_dependents()

    def _choose_result(self, claim) -> AttemptResult:
        if self.choose.random() < 0.7:
            return AttemptResult(claim.id, claim.lease_token, Outcome.COMPLETED, JobState.COMPLETED)
        return AttemptResult(claim.id, claim.lease_token, Outcome.FAILED, JobState.DEAD, error=ERROR)

    def cancel(self) -> None:
        waiting = [each for each in self.model.jobs.values() if each.state in (JobState.PENDING, JobState.BLOCKED)]
        self._change(partial(cancel_jobs, reason="enough"), waiting, self._cancel)

    def _cancel(self, chosen: ModelJob) -> None:
        chosen.state, chosen.is_cancelled_by_parent = JobState.CANCELLED, False

    def redrive(self) -> None:
        ended = [
            each for each in self.model.jobs.values() if each.state.is_finished and each.state is not JobState.COMPLETED
        ]
        unsatisfiable = {each.id for each in ended if self.model.is_unsatisfiable(each.id)}
        force = partial(redrive_jobs, force=True)
        self._change(force, ended, lambda chosen: self.model.redrive(chosen.id), refused=unsatisfiable)

    def release(self) -> None:
        blocked = [each for each in self.model.jobs.values() if each.state is JobState.BLOCKED]
        self._change(release_jobs, blocked, lambda chosen: self.model.release(chosen.id))

    def _change(self, action, candidates, carry_out, refused=frozenset()) -> None:
        self.update_dependents()
        if not candidates:
            return
        chosen = self.choose.choice(candidates)
        report = action([chosen.id], actor="ada")
        name = getattr(action, "func", action).__name__
        if chosen.id in refused:
            assert report.refused == 1, f"{name} of {chosen.id} was not refused\n{self.history_log}"
            return
        assert report.changed == 1, f"{name} of {chosen.id}: {report}\n{self.history_log}"
        self.log.append(f"{name} {chosen.id}")
        carry_out(chosen)
        self.model.update_dependents()

    # ---------------------------------------------------------------------------------------- comparison

    def update_dependents(self) -> None:
        """Aggregate run groups and update dependents, as maintenance does, until no work is left."""
        for _ in range(200):
            with self.gateway.transaction():
                groups = find_uncounted_groups(self.gateway, 100)
                aggregated = aggregate_groups(self.gateway, groups)
                updated = process_dependency_updates(self.gateway, self.choose.choice([1, 2, 100]))
            if not (groups or updated.finished or updated.has_more or aggregated.deltas):
                self.model.settle(self._read_satisfied_edges())
                return
        raise AssertionError("maintenance did not become idle\n" + self.history_log)

    def _read_satisfied_edges(self):
        edges = JobDependency.objects.filter(satisfied=True)
        return {
            (child, ("job", parent) if parent else ("group", group))
            for child, parent, group in edges.values_list("job_id", "depends_on_job_id", "depends_on_group_id")
        }

    def compare(self) -> None:
        states = dict(Job.objects.values_list("id", "state")) | dict(ArchivedJob.objects.values_list("id", "state"))
        found = {job_id: JobState(state).label for job_id, state in states.items()}
        expected = {each.id: each.state.label for each in self.model.jobs.values()}
        assert found == expected, self.history_log
        for group in RunGroup.objects.all():
            own = self.model.groups[group.pk]
            assert (group.state, group.ended_at is not None) == (own.state, own.ended), (
                f"group {group.pk}\n{self.history_log}"
            )
            counted = {
                "members": group.member_count, "completed": group.completed_count, "failed": group.failed_count,
                "cancelled": group.cancelled_count, "expired": group.expired_count,
            }  # fmt: skip
            assert counted == self.model.counts(group.pk), f"group {group.pk}\n{self.history_log}"
        for job_id, unmet in Job.objects.values_list("id", "unmet"):
            own_edges = self.model.jobs[job_id].edges
            assert unmet == sum(not edge.satisfied for edge in own_edges), f"job {job_id}\n{self.history_log}"
        assert not ParentEnding.objects.exists()
        assert not RunGroupDelta.objects.exists()

    @property
    def history_log(self) -> str:
        return "\n".join(self.log)


@pytest.fixture
def broker(broker_database):
    with connection.cursor() as cursor:
        cursor.execute("set synchronous_commit = off")
    gateway = open_gateway("default", "workflows", synchronous_commit="off")
    declared = job("tests.workflow_step", max_attempts=1)(lambda: None)
    try:
        yield gateway, declared
    finally:
        registry.forget("tests.workflow_step")
        gateway.connection.close()
        with connection.cursor() as cursor:
            cursor.execute("reset synchronous_commit")


@pytest.mark.parametrize("seed", range(12))
def test_random_workflows_match_model(broker, seed):
    gateway, declared = broker
    check_history(gateway, declared, seed, STEPS)


@pytest.mark.parametrize("seed", [1110, 1291])
def test_histories_that_depend_on_when_maintenance_runs_match_model(broker, seed):
    gateway, declared = broker
    check_history(gateway, declared, seed, 3 * STEPS)


@pytest.mark.drill
def test_random_workflows_match_model_in_long_histories(broker):
    gateway, declared = broker
    until = time.monotonic() + DRILL_SECONDS
    for seed in count(1_000):
        check_history(gateway, declared, seed, 3 * STEPS)
        empty_broker_tables()
        if time.monotonic() > until:
            break


#: Statements with one fault each: the name, the text to cut out, and its replacement.
MUTANTS = [
    ("acknowledge_jobs", "select id from unusual where next_state > 10\n)", "select id from locked where false\n)"),
    ("cancel_jobs", "job_id)\n    select id from target", "job_id)\n    select id from target where false"),
    ("cancel_jobs", "count(*) filter (where 11 = 11)", "0"),
    ("redrive_jobs", "-count(*) filter (where former_state = 13)", "0"),
    ("release_dependents", "unmet - (select edges", "unmet - 1 + 0 * (select edges"),
    ("aggregate_groups", "cancelled_count = cancelled_count + share.cancelled", "cancelled_count = cancelled_count"),
]


def test_each_mutation_still_applies_to_its_statement():
    """The drill below does not run in CI, so this test reports SQL changes that would break it."""
    assert [(name, cut) for name, cut, _ in MUTANTS if cut not in statement(name).text] == []


@pytest.mark.drill
@pytest.mark.parametrize(("name", "cut", "instead"), MUTANTS, ids=[f"{name}: {cut[:30]}" for name, cut, _ in MUTANTS])
def test_mutated_statement_is_detected(broker, monkeypatch, name, cut, instead):
    gateway, declared = broker
    sound = statement(name)
    broken = replace(sound, text=sound.text.replace(cut, instead))
    monkeypatch.setattr(gateway_module, "statement", lambda asked: broken if asked == name else statement(asked))

    with pytest.raises((AssertionError, psycopg.Error)):
        check_histories(gateway, declared, range(100))


def check_histories(gateway, declared, seeds) -> None:
    for seed in seeds:
        check_history(gateway, declared, seed, STEPS)
        empty_broker_tables()


def check_history(gateway, declared, seed: int, steps: int) -> None:
    rows = Rows(gateway)
    names = (rows.queue("default"), rows.job_type("tests.workflow_step"), rows.worker())
    workflows = Workflows(random.Random(seed), gateway, declared, names)
    for _ in range(steps):
        workflows.step()
    for group in workflows.model.groups.values():
        if not group.sealed:
            workflows.handles[group.id].seal()
            group.sealed = True
    workflows.model.update_dependents()
    for _ in range(200):
        workflows.run()
    workflows.update_dependents()
    workflows.compare()
