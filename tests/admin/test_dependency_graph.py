"""The dependency graph on the page of a run group."""

import re
from itertools import pairwise
from xml.etree import ElementTree

import pytest
from django.test import override_settings

from django_pgbroker import chain, chord, group, job
from django_pgbroker.admin.workflows import graph_layout
from django_pgbroker.models import RunGroup
from django_pgbroker.operations.workflows import graph_sample
from django_pgbroker.registry import registry
from tests import factories
from tests.admin.pages import detail_url, sections_of

pytestmark = pytest.mark.django_db


@pytest.fixture
def without_declared_names():
    """Keep the default queue, which these tests enqueue to."""


@pytest.fixture
def steps():
    def handler() -> None: ...

    names = ("start", "work", "end")
    yield [job(name)(handler).s() for name in names]
    for name in names:
        registry.forget(name)


class Drawing:
    def __init__(self, client, name="flow"):
        sections = sections_of(client, detail_url("rungroup", RunGroup.objects.get(name=name).pk))
        [self.section] = [section for section in sections if section.drawing]
        self.svg = ElementTree.fromstring(self.section.drawing)
        self.nodes, self.arrows = self.svg.findall("g"), self.svg.findall("path")
        self.lines = [[text.text for text in node.iter("text")] for node in self.nodes]
        self.titles = [lines[0] for lines in self.lines]


def depend(child, parent):
    factories.JobDependencyFactory(job_id=child.pk, depends_on_job_id=parent.pk, is_deferred=parent.pk > child.pk)


def make_fan_out():
    """Create a first job, 30 finished jobs of which two in the middle are dead, and a last job."""
    flow = factories.RunGroupFactory(name="flow", member_count=32)
    start = factories.ArchivedJobFactory(run_group=flow)
    work = [factories.ArchivedJobFactory(run_group=flow, dead=number in (14, 15)) for number in range(30)]
    end = factories.JobFactory(run_group=flow)
    for each in work:
        depend(each, start)
        depend(end, each)
    return work[14:16]


def test_a_small_chord_shows_each_job_and_where_they_join(operator, steps):
    start, work, end = steps
    chain(start, chord([work] * 3, end, name="flow")).enqueue()
    drawing = Drawing(operator)
    assert drawing.titles == ["start", "work", "work", "work", "flow", "end"]
    assert len(drawing.arrows) == 7
    assert "pending" in drawing.lines[0][1]
    for link in drawing.svg.iter("a"):
        assert operator.get(link.get("href")).status_code == 200


@pytest.mark.parametrize("size", [6, pytest.param(10_000, marks=pytest.mark.slow)])
def test_a_fan_out_is_one_node(operator, steps, size, django_assert_max_num_queries):
    start, work, end = steps
    group(chain(start, group([work] * size, name="inner"), end), name="flow").enqueue()
    for name in ("flow", "inner"):
        with django_assert_max_num_queries(28):
            drawing = Drawing(operator, name)
        assert (drawing.titles, len(drawing.arrows)) == (["start", "work", "end"], 2)
        assert f"{size:,} blocked" in drawing.lines[1]
        assert not drawing.section.remark


def test_parallel_chains_collapse_step_by_step(operator, steps):
    start, work, end = steps
    chord([start | work] * 12, end, name="flow").enqueue()
    assert Drawing(operator).titles == ["start", "work", "end"]


@pytest.mark.parametrize("limit", [1_000, 8])
def test_dead_jobs_in_a_fan_out_stand_out_even_in_a_sample(operator, monkeypatch, limit):
    monkeypatch.setattr(graph_sample, "MAX_MEMBERS", limit)
    dead = make_fan_out()
    factories.ArchivedJobFactory(dead=True)
    drawing = Drawing(operator)
    _, fan_out, _ = drawing.nodes
    assert "pgb-dead" in fan_out.get("class")
    assert drawing.lines[1][2] == "2 dead"
    assert ("28 completed" in drawing.lines[1]) == (not drawing.section.remark) == (limit == 1_000)
    lists = [operator.get(link.get("href")).context["cl"].result_list for link in fan_out.findall("a")[1:]]
    assert {row.pk for row in lists[0]} == {row.pk for row in dead}
    assert len(lists[1]) == 29


def test_signals_and_callbacks_are_drawn_with_escaped_names(operator, steps):
    start, _, end = steps
    signal = {"kind": "signal", "name": "<b>paid</b>", "deadline": 60}
    group(start.using_options(depends_on=[signal]), name="flow", on_failed=end).enqueue()
    drawing = Drawing(operator)
    assert drawing.titles == ["<b>paid</b>", "start", "flow", "end"]
    assert "fails" in drawing.lines[-1][-1]


@override_settings(USE_THOUSAND_SEPARATOR=True)
def test_the_rest_of_a_long_chain_is_one_node(operator, steps, monkeypatch):
    monkeypatch.setattr(graph_layout, "MAX_CLUSTERS", 20)
    group(chain([steps[1]] * 50), name="flow").enqueue()
    drawing = Drawing(operator)
    assert (len(drawing.nodes), drawing.lines[-1][-1]) == (21, "30 blocked")
    assert int(drawing.svg.get("height")) > 1_000


def test_a_cycle_and_a_deleted_parent_are_drawn(operator):
    flow = factories.RunGroupFactory(name="flow", member_count=3)
    jobs = factories.JobFactory.create_batch(3, run_group=flow)
    for parent, child in pairwise(jobs):
        depend(child, parent)
    factories.JobDependencyFactory(job_id=jobs[0].pk, depends_on_job_id=jobs[2].pk, is_deferred=True)
    factories.JobDependencyFactory(job_id=jobs[0].pk, depends_on_job_id=10**12, is_deferred=True)
    assert len(Drawing(operator).nodes) == 4


def test_finished_jobs_need_their_own_permission(staff_with):
    make_fan_out()
    drawing = Drawing(staff_with("view_rungroup", "view_job"))
    assert drawing.lines[1] == ["30 jobs", "30 finished"]
    assert drawing.section.drawing.count("href") == 1


@pytest.mark.parametrize(("completed", "widths"), [(5, [83, 16]), (9_999, [97, 2])])
def test_the_progress_bar_has_a_visible_segment_per_outcome(operator, completed, widths):
    flow = factories.RunGroupFactory(member_count=completed + 1, completed_count=completed, failed_count=1, state=2)
    page = operator.get(detail_url("rungroup", flow.pk)).content.decode()
    found = re.findall(r'pgb-stack-(\w+)" x="[^"]+" width="(\d+)', page)
    assert found == [("completed", str(widths[0])), ("dead", str(widths[1]))]
    assert "100 %" not in page
