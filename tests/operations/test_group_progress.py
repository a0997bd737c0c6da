"""Find a chord's run group by name, and check whether a run group has finished."""

import pytest

from django_pgbroker import InvalidOption, NameTaken, chain, chord, find_group, group, open_group
from django_pgbroker.domain.workflows.group_counts import GroupProgress
from tests.messages import mentioning
from tests.operations.jobs import add

pytestmark = pytest.mark.usefixtures("broker_database")


@pytest.mark.parametrize("make_header", [iter, lambda steps: group(steps, completion="any")])
def test_a_chord_names_its_header(make_header):
    workflow = chord(make_header([add.s(1), add.s(2)]), add.s(3), name="totals", tenant="acme")
    workflow.enqueue()

    assert find_group("totals", tenant="acme").progress().members == 2
    with pytest.raises(NameTaken):
        workflow.enqueue()


def test_a_chord_keeps_the_options_of_its_header():
    header = chord(group(name="g", on_failure="hold", completion="any"), add.s(1), created_by="ada").header
    assert header == group(name="g", on_failure="hold", completion="any", created_by="ada")


@pytest.mark.parametrize(
    ("create", "hint"),
    [
        (lambda: chord(group(name="a"), add.s(1), name="b"), "name="),
        (lambda: chord([], add.s(1), nme="b"), "'name'"),
        (lambda: chord([], add.s(1), name=""), "name"),
        (lambda: chain(add.s(1), name="b"), "group(chain(...), name=...)"),
    ],
)
def test_invalid_names(create, hint):
    with pytest.raises(InvalidOption, match=mentioning(hint)):
        create()


def test_a_group_is_finished_when_it_is_sealed_and_has_no_open_members():
    handle = open_group("g")
    handle.add(add.s(1)).cancel(actor="ada")
    assert not handle.progress().is_finished
    last = handle.add(add.s(2))
    handle.seal()
    assert not handle.progress().is_finished
    last.cancel(actor="ada")
    assert handle.progress().is_finished
    assert group().enqueue().progress().is_finished


def test_counts_that_lag_are_not_finished():
    progress = GroupProgress(members=1, completed=1, is_exact=False)
    progress.is_sealed = True
    assert (progress.is_exact, progress.is_finished) == (False, False)
