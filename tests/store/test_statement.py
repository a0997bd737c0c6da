"""Loading statements and expanding their placeholders."""

import shutil
import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

import pytest

from django_pgbroker.store import statement as original
from django_pgbroker.store.statement import expand

STORE = Path(original.__file__).parent


def load(folder, monkeypatch, files=None):
    """Import a copy of the loader that reads the SQL files in ``folder``."""
    for name, text in (files or {}).items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    spec = spec_from_file_location("statement_copy", shutil.copy(original.__file__, folder))
    module = module_from_spec(spec)
    monkeypatch.setitem(sys.modules, "statement_copy", module)
    spec.loader.exec_module(module)
    return module


def test_a_process_keeps_its_statements_when_the_files_are_replaced(tmp_path, monkeypatch):
    shutil.copytree(STORE, tmp_path, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.py", "__pycache__"))
    before = load(tmp_path, monkeypatch)

    for path in tmp_path.rglob("*.sql"):
        path.write_text("select 'of the next release'")

    assert before.statement_names() == original.statement_names()
    for name in original.statement_names():
        assert before.statement(name).text == original.statement(name).text


@pytest.mark.parametrize("kind", ["name", "fragment"])
def test_a_name_that_is_used_twice_fails_at_import(tmp_path, monkeypatch, kind):
    with pytest.raises(ValueError, match="'one' is already defined"):
        load(tmp_path, monkeypatch, dict.fromkeys(["a.sql", "more/b.sql"], f"-- {kind}: one\nselect 1"))


def test_a_file_has_several_statements_with_their_own_headers(tmp_path, monkeypatch):
    text = "-- About this file.\n\n-- name: one\n-- purpose: First.\nselect 1;\n\n\n-- name: two\nselect 2;\n"
    loader = load(tmp_path, monkeypatch, {"a.sql": text})

    assert [(each.text, each.header["purpose"]) for each in map(loader.statement, loader.statement_names())] == [
        ("select 1", "First."),
        ("select 2", ""),
    ]


def test_state_names_become_numbers():
    assert expand("{{ job.dead }}, {{ outcome.timed_out }}, '{}', {{ breaker.half_open }}") == "13, 3, '{}', 2"


def test_arguments_may_contain_commas_and_placeholders(tmp_path, monkeypatch):
    files = {
        "pair.sql": "-- fragment: pair\n-- A comment.\n$2 / $1",
        "outer.sql": "-- fragment: outer\n{{ pair($1, {{ job.running }}) }}",
        "one.sql": "-- name: one\nselect {{ pair(f(%(a)s, array[1, 2]), ':), ') }}, {{ outer({{ job.dead }}) }}",
    }
    loader = load(tmp_path, monkeypatch, files)

    assert loader.statement_names() == ["one"]
    assert loader.statement("one").text == "select ':), ' / f(%(a)s, array[1, 2]), 1 / 13"


@pytest.mark.parametrize(
    ("placeholder", "message"),
    [
        ("{{ job.asleep }}", "Unknown .* 'job.asleep'"),
        ("{{ broken }}", "'missing' in fragment 'broken'"),
        ("{{ loop }}", "includes itself"),
        ("{{ pair(1) }}", "takes 2 arguments, not 1"),
        ("{{ pair(1, 2 }}", "Malformed"),
    ],
)
def test_an_invalid_placeholder_raises_an_error_that_names_the_statement(tmp_path, monkeypatch, placeholder, message):
    files = {
        "broken.sql": "-- fragment: broken\n{{ missing }}",
        "loop.sql": "-- fragment: loop\n{{ loop }}",
        "pair.sql": "-- fragment: pair\n$1, $2",
        "one.sql": f"-- name: one\nselect {placeholder}",
    }
    with pytest.raises(ValueError, match=f"^Statement 'one': .*{message}"):
        load(tmp_path, monkeypatch, files).statement("one")
