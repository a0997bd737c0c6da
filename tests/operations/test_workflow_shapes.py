"""A workflow of any shape is stored in bulk, and runs as its nesting says."""

import random
from functools import reduce

import pytest
from django.db import connection, transaction

from django_pgbroker import (
    AmbiguousDependency,
    CyclicDependency,
    Dependency,
    ForeignDependency,
    GroupState,
    InvalidOption,
    JobState,
    MissingDependency,
    NameTaken,
    SelfDependency,
    chain,
    chord,
    find_group,
    group,
    job,
    open_group,
)
from django_pgbroker.models import Job, JobDependency, RunGroup
from django_pgbroker.operations.enqueue import plans
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.domain.test_bounded_values import bounded

pytestmark = pytest.mark.django_db

received = {}

POLICIES = ["cancel", "hold", "release"]


@job("tests.shapes.step")
def step(ctx, number=0):
    received[number] = list(ctx.results)
    return number


@pytest.fixture(autouse=True)
def _forget():
    received.clear()


def count_statements(flow):
    statements = []
    step.enqueue()

    def record(execute, sql, *rest):
        statements.append(sql)
        return execute(sql, *rest)

    with connection.execute_wrapper(record):
        flow.enqueue()
    return len(statements)


def approval(number):
    return {"kind": "signal", "name": f"approved-{number}", "deadline": 60}


def named(name, depends_on=None):
    return step.s().using_options(name=str(name), depends_on=depends_on)


SHAPES = {
    "chains": lambda n: chord([step.s() | step.s() for _ in range(n)], step.s()),
    "chords in a chain": lambda n: chain(chord([step.s(), step.s()], step.s()) for _ in range(n)),
    "callbacks": lambda n: group(group(step.s(), on_failed=step.s()) for _ in range(n)),
    "nested": lambda n: reduce(lambda inner, _: group(inner, step.s()), range(n), step.s()),
    "named groups": lambda n: group(group(step.s(), name=f"g{n}-{i}") for i in range(n)),
    "keys and tags": lambda n: group(step.s() | step.using(key=f"{n}-{i}", tags=["a"]).s() for i in range(n)),
    "member names": lambda n: group(named(i, [str(i - 1)] if i else []) for i in range(n)),
    "nested names": lambda n: group(group(named("a"), named("b", [Dependency("a", deadline=60)])) for _ in range(n)),
    "linked keys": lambda n: group(
        each
        for i in range(n)
        for each in (step.using(key=f"{n}-{i}").s(), waiting_for({"kind": "job", "key": f"{n}-{i}"}))
    ),
    "signals": lambda n: group(step.s() | step.using(depends_on=approval(i)).s() for i in range(n)),
}


@pytest.mark.parametrize("name", SHAPES)
def test_the_statements_do_not_grow_with_the_jobs(name):
    few, many = count_statements(SHAPES[name](2)), count_statements(SHAPES[name](300))

    assert few == many
    assert many == 1 or name in ("keys and tags", "signals", "member names", "nested names", "linked keys")


def build(rng, numbers, expected, before, depth):
    """Return a random step and the results that it passes on. Record what each job should receive."""
    kind = rng.choice(["job", "chain", "group", "chord"]) if depth else "job"
    if kind == "job":
        expected[number := next(numbers)] = before
        return step.using(key=f"k{number}").s(number) if rng.random() < 0.2 else step.s(number), [number]
    parts, results = [], []
    for _ in range(rng.randint(1, 3)):
        part, own = build(rng, numbers, expected, results if kind == "chain" and parts else before, depth - 1)
        parts.append(part)
        results = own if kind == "chain" else results + own
    if kind == "chord":
        body, results = build(rng, numbers, expected, results, 0)
        return chord(parts, body), results
    return chain(parts, on_failure=rng.choice(POLICIES)) if kind == "chain" else group(parts), results


@pytest.mark.parametrize(("seed", "batch"), [(seed, 3 if seed % 2 else 5_000) for seed in range(8)])
def test_each_job_of_a_random_shape_gets_the_results_before_it(seed, batch, monkeypatch):
    monkeypatch.setattr(plans, "BATCH_JOBS", batch)
    rng, numbers, expected = random.Random(seed), iter(range(1, 10_000)), {}
    parts = [build(rng, numbers, expected, [], 3) for _ in range(3)]

    chord([part for part, _ in parts], step.s(0)).enqueue()
    run_jobs()

    assert received == {**expected, 0: [each for _, results in parts for each in results]}
    assert set(RunGroup.objects.values_list("state", flat=True)) == {GroupState.COMPLETED}


@pytest.mark.parametrize(
    "extend",
    [lambda flow, then: flow | then, chain, lambda flow, then: chain(then, flow)],
    ids=["|", "append", "prepend"],
)
def test_a_chain_is_extended_in_linear_time_without_recursion(extend):
    signature = step.s()
    with bounded(calls=100 * 3_000, memory=10_000_000):
        flow = reduce(extend, [signature] * 3_000)

    assert len(flow.steps) == 3_000
    assert flow == chain([signature] * 3_000)
    group(flow).enqueue()
    assert (Job.objects.count(), RunGroup.objects.count()) == (3_000, 2)


def test_results_come_from_any_depth():
    chord([reduce(lambda inner, _: group(inner), range(120), step.s(7))], step.s(0)).enqueue()
    run_jobs()

    assert received[0] == [7]


@pytest.mark.parametrize(
    "middle",
    [lambda first: chain(first, group(group([]))), lambda first: chain(first, group([]), on_failure="hold")],
)
def test_a_step_after_empty_groups_waits_for_the_step_before_them(middle):
    last = chain(middle(step.using(delay=60).s(1)), step.s(2)).enqueue()
    run_jobs()

    assert last.status() is JobState.BLOCKED


@pytest.mark.parametrize("batch", [2, 5_000])
def test_own_dependencies_come_first_and_can_name_earlier_steps(batch, monkeypatch):
    monkeypatch.setattr(plans, "BATCH_JOBS", batch)
    outside = step.enqueue(1)
    members = [step.s(2).using_options(name="a"), step.s(3).using_options(depends_on=["a", outside])]
    flow = chain(
        group(members, name="first"),
        step.using(key="middle").s(4),
        step.using(depends_on=[{"kind": "group", "name": "first"}, "middle"]).s(5),
    )

    flow.enqueue()
    run_jobs()

    assert received == {1: [], 2: [], 3: [2, 1], 4: [2, 3], 5: [2, 3, 4]}
    assert find_group("first").progress().summary == "2 of 2 completed"


def test_added_steps_name_stored_and_new_members():
    @job("tests.shapes.split")
    def split(ctx):
        ctx.add(step.s(2).using_options(name="b", depends_on="a"), step.s(3).using_options(depends_on=["b", "a"]))

    handle = group(step.s(1).using_options(name="a"), split.s()).enqueue()
    run_jobs()
    registry.forget("tests.shapes.split")

    assert (received, handle.status()) == ({1: [], 2: [1, None], 3: [2, 1, None]}, GroupState.COMPLETED)


def test_a_deferred_member_of_a_new_group_is_found_later():
    later = Dependency({"kind": "job", "name": "b"}, deferred=True, deadline=60)
    group(step.s(1).using_options(depends_on=later), step.s(2).using_options(name="b")).enqueue()
    run_jobs()

    assert received == {1: [2], 2: []}


def waiting_for(target):
    return step.using(depends_on=target).s()


REFUSED = {
    "own group": (SelfDependency, lambda _: group(waiting_for("g"), name="g")),
    "enclosing group": (SelfDependency, lambda _: group(step.s() | waiting_for("g"), name="g")),
    "own callback": (CyclicDependency, lambda _: group(waiting_for("k"), on_ended=step.using(key="k").s())),
    "ambiguous name": (AmbiguousDependency, lambda old: group(named(old.name), waiting_for(old.name))),
    "another group's member": (MissingDependency, lambda _: group(group(named("a")), group(waiting_for("a")))),
    "later group": (MissingDependency, lambda _: waiting_for("g") | group(step.s(), name="g")),
    "parent": (CyclicDependency, lambda old: group(step.s() | waiting_for(old), parent=old)),
    "a later step's group": (CyclicDependency, lambda old: waiting_for(old) | step.using(group=old).s()),
    "taken name": (NameTaken, lambda old: step.s() | group(step.s(), name=old.name)),
    "repeated name": (NameTaken, lambda _: group(group(name="g"), group(name="g"))),
    "repeated member": (NameTaken, lambda _: group([step.s().using_options(name="a")] * 2)),
    "another tenant": (ForeignDependency, lambda _: group(step.s(), step.using(tenant="acme").s())),
    "two policies": (
        InvalidOption,
        lambda _: step.using(key="a").s() | waiting_for(Dependency("a", on_failure="hold")),
    ),
}


@pytest.mark.parametrize("name", REFUSED)
def test_a_refused_workflow_stores_nothing(name):
    error, make = REFUSED[name]
    old = open_group("old")

    with transaction.atomic():
        with pytest.raises(error):
            make(old).enqueue()
        assert (Job.objects.count(), JobDependency.objects.count(), RunGroup.objects.count()) == (0, 0, 1)
