"""`make sql` and the table of statements in docs/contributing.md show the real statements."""

import re
from pathlib import Path

import pytest

from django_pgbroker.store.statement import _FRAGMENTS, statement, statement_names
from tools.print_statement import describe_fragment, main

ROOT = Path(__file__).parents[2]


def test_the_table_has_every_statement_that_leases_a_job():
    section = (ROOT / "docs/contributing.md").read_text().partition("### Statements that lease a job")[2]
    listed = re.findall(r"^\| `(\w+)` \| `([\w/]+\.sql)` \|", section.partition("\n#")[0], re.MULTILINE)

    leasing = [name for name in statement_names() if ("pending", "running") in statement(name).moves]
    assert sorted(name for name, _ in listed) == leasing
    for name, file in listed:
        assert f"-- name: {name}\n" in (ROOT / "django_pgbroker/store" / file).read_text()


def test_a_statement_is_printed_as_it_is_sent(monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["", "claim_jobs"])
    main()

    assert capsys.readouterr().out.endswith(f"\n{statement('claim_jobs').text};\n")


def test_every_fragment_can_be_printed():
    assert [name for name in _FRAGMENTS if "{{" in describe_fragment(name)] == []


def test_a_misspelled_name_gets_a_suggestion(monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["", "claim_job"])
    with pytest.raises(SystemExit):
        main()

    assert "'claim_jobs'" in capsys.readouterr().err
