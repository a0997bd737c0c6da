"""Parsing and validating ``depends_on`` (handles, IDs, names and references) and completion policies."""

from datetime import UTC, datetime, timedelta
from typing import ClassVar

import pytest

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.options import NO_OPTIONS, JobOptions
from django_pgbroker.domain.validation import TimeSpec
from django_pgbroker.domain.workflows.completion import Completion, at_least, read_completion, share
from django_pgbroker.domain.workflows.dependencies import (
    Dependency,
    Edge,
    Links,
    Target,
    TargetKind,
    read_dependencies,
    read_edge,
    read_links,
)
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, OnFailure
from tests.messages import mentioning, mentions

NOON = datetime(2030, 6, 1, 12, tzinfo=UTC)
DAY = timedelta(days=1)


class Handle:
    def __init__(self, number, using="default"):
        self.id = number
        self.using = using


class JobLike(Handle):
    dependency_kind: ClassVar = TargetKind.JOB


class GroupLike(Handle):
    dependency_kind: ClassVar = TargetKind.GROUP
    tenant = "acme"


@pytest.mark.parametrize(
    ("given", "target", "shown"),
    [
        (7, Target(TargetKind.JOB, 7), ["job", 7]),
        (JobLike(7), Target(TargetKind.JOB, 7), ["job", 7]),
        (GroupLike(7), Target(TargetKind.GROUP, 7), ["group", 7]),
        ({"kind": "job", "id": 7}, Target(TargetKind.JOB, 7), ["job", 7]),
        ({"key": "k", "kind": "job"}, Target(TargetKind.KEY, name="k"), ["key", "k"]),
        (
            {"kind": "job", "group": "g", "name": "n"},
            Target(TargetKind.MEMBER, name="n", group="g"),
            ["n", "g"],
        ),
        ({"kind": "job", "name": "n"}, Target(TargetKind.MEMBER, name="n"), ["n"]),
        ({"kind": "group", "name": "g"}, Target(TargetKind.GROUP_NAME, name="g"), ["group", "g"]),
        (
            {"kind": "signal", "name": "s", "deadline": DAY},
            Target(TargetKind.SIGNAL, name="s"),
            ["signal", "s"],
        ),
        ("load", Target(TargetKind.TEXT, name="load"), ["load"]),
    ],
)
def test_target_is_parsed_and_described(given, target, shown):
    assert read_edge(given).target == read_edge(Dependency(given)).target == target
    assert mentions(target, *shown)


@pytest.mark.parametrize(
    "given",
    [
        None, 1.5, True, 0, -1, 2**63, b"load", object(), JobLike("7"), JobLike(True), "", "a\nb", "x" * 201, {},
        {"kind": "job"}, {"kind": "job", "id": "7"}, {"kind": "job", "id": 7, "key": "k"}, {"id": 7},
        {"kind": "job", "name": "n", "deadline": DAY}, {"kind": "group"}, {"kind": "group", "name": "g", "id": 7},
        {"kind": "group", "name": None}, {"kind": "job", "name": "n", "group": ""}, {"kind": "task", "id": 7},
        Dependency(Dependency(7)),
    ],
)  # fmt: skip
def test_invalid_target_is_rejected(given):
    with pytest.raises(InvalidOption, match="depends_on"):
        read_edge(given)


def test_policies_and_deadlines_are_read():
    edge = read_edge(Dependency(7, on_failure="hold", deadline=DAY))
    assert (edge.on_failure, edge.deadline) == (OnFailure.HOLD, TimeSpec(seconds=86_400))
    assert read_edge(Dependency(7, OnFailure.RELEASE, NOON)).deadline == TimeSpec(at=NOON)
    assert read_edge(7) == Edge(Target(TargetKind.JOB, 7))
    with pytest.raises(InvalidOption, match=mentioning("on_failure", "cancel", "release", "hold", "ignore")):
        read_edge(Dependency(7, on_failure="ignore"))
    with pytest.raises(InvalidOption, match=mentioning("deadline", "make_aware")):
        read_edge(Dependency(7, deadline=NOON.replace(tzinfo=None)))


def test_deferred_and_signal_dependencies_require_deadline():
    key = {"kind": "job", "key": "k"}
    assert read_edge(Dependency(key, deferred=True, deadline=DAY)).is_deferred
    with pytest.raises(InvalidOption, match=mentioning("'k'", "deadline=")):
        read_edge(Dependency(key, deferred=True))
    with pytest.raises(InvalidOption, match=mentioning("'s'", "deadline=")):
        read_edge({"kind": "signal", "name": "s"})
    assert read_edge(Dependency({"kind": "signal", "name": "s"}, deadline=DAY)).deadline == TimeSpec(seconds=86_400)
    with pytest.raises(InvalidOption, match=mentioning("'s'", "deadline")):
        read_edge(Dependency({"kind": "signal", "name": "s", "deadline": DAY}, deadline=DAY))


@pytest.mark.parametrize("target", [7, JobLike(7), GroupLike(7), {"kind": "signal", "name": "s"}])
def test_id_handle_or_signal_cannot_be_deferred(target):
    with pytest.raises(InvalidOption, match=mentioning("deferred=True")):
        read_edge(Dependency(target, deferred=True, deadline=DAY))


def test_deferred_requires_explicit_kind_and_boolean_flag():
    with pytest.raises(InvalidOption, match=mentioning("load", "kind")):
        read_edge(Dependency("load", deferred=True, deadline=DAY))
    with pytest.raises(InvalidOption, match=mentioning("deferred", 1)):
        read_edge(Dependency({"kind": "job", "key": "k"}, deferred=1, deadline=DAY))


def test_dependencies_keep_their_order_and_are_deduplicated():
    assert [edge.target.id for edge in read_dependencies([9, 7, 9, {"kind": "job", "id": 7}])] == [9, 7]
    assert read_dependencies(None) == read_dependencies([]) == ()
    assert len(read_dependencies({"kind": "job", "id": 7})) == 1
    with pytest.raises(InvalidOption, match=mentioning("depends_on", 7)):
        read_dependencies([7, Dependency(7, deadline=DAY)])


def test_edge_limit_applies_after_deduplication():
    assert len(read_dependencies([*range(1, 1001), 1])) == 1000
    with pytest.raises(InvalidOption, match=mentioning("1,001", "1,000", "run_group")):
        read_dependencies([*range(1, 1002)])


def test_options_without_dependencies_group_or_key_have_no_links():
    assert read_links(NO_OPTIONS) is read_links(JobOptions(depends_on=[], priority=3)) is None


def test_links_take_tenant_and_database_from_group():
    links = read_links(JobOptions(group=GroupLike(7, "other"), name="n", key="k"))
    assert links == Links((), 7, "acme", "other", "n", "k")


@pytest.mark.parametrize(
    ("options", "mentioned"),
    [
        ({"name": "n"}, ["group=", "key="]),
        ({"group": 7}, ["group", 7]),
        ({"group": JobLike(7)}, ["group", "run_group"]),
        ({"key": ""}, ["key", 200]),
        ({"group": GroupLike(7), "name": "a\nb"}, ["name", 200]),
        ({"depends_on": {"kind": "job", "name": "n"}}, ["depends_on", "group="]),
    ],
)
def test_invalid_link_options_are_rejected(options, mentioned):
    with pytest.raises(InvalidOption, match=mentioning(*mentioned)):
        read_links(JobOptions(**options))


def test_completion_policies_are_parsed():
    assert read_completion("all_finished") == Completion(CompletionPolicy.ALL_FINISHED)
    assert read_completion(at_least(3)) == Completion(CompletionPolicy.AT_LEAST, 3.0)
    assert read_completion(share(1)) == Completion(CompletionPolicy.SHARE, 1.0)


@pytest.mark.parametrize("count", [0, -1, 1.5, "3", None, True])
def test_at_least_requires_positive_integer(count):
    with pytest.raises(InvalidOption, match=mentioning("at_least", repr(count))):
        at_least(count)


@pytest.mark.parametrize("part", [0, -0.1, 1.01, float("nan"), float("inf"), 10**400, "0.5", None, True])
def test_share_must_be_above_zero_and_at_most_one(part):
    with pytest.raises(InvalidOption, match=mentioning("share", 0, 1)):
        share(part)
