"""The table of bug cases lists every case, refers only to existing tests, and covers the tests here."""

import ast
from pathlib import Path

import pytest

from tests.known_bugs.table import CASES

TESTS = Path(__file__).parent.parent

#: This file, and those about bugs that have no case in the collection.
WITHOUT_CASES = {
    "test_clock_set_back",
    "test_lost_results",
    "test_naive_projects",
    "test_returned_directives",
    "test_table",
}


def functions_of(path: Path) -> set[str]:
    return {node.name for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.FunctionDef)}


@pytest.mark.parametrize("name", CASES)
def test_each_case_names_existing_tests_or_a_missing_feature(name):
    case = CASES[name]
    assert case.tests or case.waits_for
    for test in case.tests:
        path, _, function = test.partition("::")
        assert function in functions_of(TESTS / path), test


def test_table_lists_every_case():
    assert list(CASES) == [f"B{number:03}" for number in range(1, 95)]


@pytest.mark.parametrize("path", sorted(Path(__file__).parent.glob("test_*.py")), ids=lambda path: path.stem)
def test_table_refers_to_each_test_here(path):
    listed = {test for case in CASES.values() for test in case.tests}
    tests = {f"known_bugs/{path.name}::{name}" for name in functions_of(path) if name.startswith("test_")}
    assert tests - listed == (tests if path.stem in WITHOUT_CASES else set())
