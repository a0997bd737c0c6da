"""Check each statement's header against its SQL, and the conventions that all statements follow."""

import re

import pytest
from django.db import connection

from django_pgbroker.domain.states import TRANSITIONS, JobState, is_legal
from django_pgbroker.store.statement import _FRAGMENTS, _SOURCES, expand, statement, statement_names

#: Legal state transitions that no statement makes yet, with the action that will. Remove an entry once it exists.
TRANSITIONS_WITHOUT_AN_ACTION: dict[tuple[str, str], str] = {}

_PLACEHOLDER = re.compile(r"%\((\w+)\)s")
_ASIDE = re.compile(r"\([^()]*\)")
_TYPE = re.compile(r"^(bigint|int|smallint|float8|text|boolean|bool|jsonb?|timestamptz)(\[\])?$")
_GLUE = {"and", "by", "the", "same", "position"}
_ENUM_COLUMN = r"\b(?:\w*states?|outcomes?|parked_reason|cause|completion_policy|at_deadline|on_failure|callback|kind)"
_BARE_NUMBER = re.compile(
    # A column, a parameter or an element of an array parameter...
    _ENUM_COLUMN + r"(?:\)s::\w+(?:\[\]\)\[[^\n]*?\)\])?)?"
    # ...compared with or set to a number, a list that contains one, or a CASE that returns one.
    r"\s*(?:[<>=!]+|(?:not )?in|is (?:not )?distinct from)\s*"
    r"(?:\d|(?:any|all)?\s*\((?:array\[|'\{)?(?:\{\{[^}]*\}\},\s*)*\d"
    r"|case\b(?:(?!\bend\b).)*?\b(?:then|else)\s+\d)",
    re.DOTALL,
)
_CLAIM_ORDER_BY_HAND = re.compile(r"\*\s*(?:\(select )?[\w.]*ageing_seconds|ageing_seconds\s*\*")

#: The statements and fragments as written, without comments.
SOURCES = {
    f"{kind} {name}": re.sub(r"--.*", "", text)
    for kind, blocks in (("statement", _SOURCES), ("fragment", _FRAGMENTS))
    for name, text in blocks.items()
}
ALL = [statement(name) for name in statement_names()]


def declared_params(header: str) -> set[str]:
    """Return the names in a ``params`` field, without the types, connecting words and notes in parentheses."""
    bare = _ASIDE.sub(" ", header)
    words = re.findall(r"[\w\[\]]+", bare)
    return {word for word in words if not _TYPE.match(word) and word not in _GLUE}


def test_a_statement_states_its_purpose_and_its_locks():
    for each in ALL:
        assert each.header["purpose"], each.name
        assert each.header["locks"] or not re.search(r"\bfor (no key )?update\b|\bupdate pgbroker", each.text), (
            each.name
        )


def test_the_header_names_exactly_the_parameters_of_the_text():
    for each in ALL:
        assert declared_params(each.header["params"]) == set(_PLACEHOLDER.findall(each.text)), each.name


def test_declared_transitions_are_legal():
    for each in ALL:
        for origin, target in each.moves:
            if origin:
                assert is_legal(JobState[origin.upper()], JobState[target.upper()]), (
                    f"{each.name}: {origin} -> {target}"
                )
            else:
                assert not JobState[target.upper()].is_finished, each.name


def test_a_statement_that_writes_a_job_state_declares_a_transition():
    for each in ALL:
        writes = re.search(
            r"insert into pgbroker\.(job|archived_job) \(|update pgbroker\.job\b[^_](?:(?!\bwhere\b).)*?\bstate = "
            r"|delete from pgbroker\.job\s| pgbroker\.(complete_job|insert_((keyed_|tagged_)?job|workflow)_v\d+)\(",
            each.text,
            re.DOTALL,
        )
        assert bool(writes) == bool(each.moves), each.name


def test_every_legal_transition_has_a_statement():
    legal = {(origin.label, target.label) for origin, targets in TRANSITIONS.items() for target in targets}
    declared = {move for each in statement_names() for move in statement(each).moves if move[0]}

    assert legal - declared == set(TRANSITIONS_WITHOUT_AN_ACTION)


@pytest.mark.parametrize("state", ["pending", "scheduled"])
def test_new_jobs_start_in_the_allowed_states(state):
    declared = {move for each in statement_names() for move in statement(each).moves}
    assert ("", state) in declared


def test_statements_read_the_time_from_pgbroker_clock():
    """``clock_timestamp()`` is allowed, because it only measures the statement's own duration."""
    for each in ALL:
        assert not re.search(
            r"\b(now|transaction_timestamp|statement_timestamp|timeofday)\s*\(|\b(current_timestamp|current_date|localtime\w*)\b",
            each.text,
            re.IGNORECASE,
        ), each.name


def test_no_statement_pages_by_offset():
    """``offset 0`` only keeps the planner from flattening a lateral lookup. Any other offset scans rows."""
    for each in ALL:
        assert set(re.findall(r"\boffset\s+([^\s)]+)", each.text, re.IGNORECASE)) <= {"0"}, each.name


def test_every_table_is_named_with_its_schema():
    for each in ALL:
        text = re.sub(r"'[^']*'", "''", each.text)
        text = re.sub(
            r"\bextract\s*\(\s*\w+\s+from\b|\bis (not )?distinct from\b|\bdo update\b|\bupdate skip\b", " ", text
        )
        text = re.sub(r"\bfor (no key )?update of \w+", " ", text)
        subqueries = set(re.findall(r"(\w+)(?:\s*\([^()]*\))?\s+as\s+(?:not\s+)?(?:materialized\s*)?\(", text))
        read = re.findall(r"\b(?:from|join)\s+(?:only\s+)?([a-z_][\w.]*)\b(?!\s*\()", text)
        written = re.findall(r"\b(?:update|into)\s+([a-z_][\w.]*)", text)
        named = {name for name in (*read, *written) if not name.startswith("pg_")} - subqueries - {"lateral", "rows"}
        unqualified = {name for name in named if "." not in name}
        assert not unqualified, each.name
        assert all(name.startswith("pgbroker.") for name in named if "." in name), each.name


def test_the_header_names_an_existing_index_or_explains_why_not(db):
    with connection.cursor() as cursor:
        cursor.execute("select indexname from pg_indexes where schemaname = 'pgbroker'")
        existing = {name for (name,) in cursor.fetchall()}
    for each in ALL:
        if not each.header["index"].startswith("system catalog"):
            assert set(filter(None, each.header["index"].split(", "))) <= existing, each.name


def test_states_are_written_as_names():
    assert {name: found[0] for name, text in SOURCES.items() if (found := _BARE_NUMBER.search(text))} == {}


@pytest.mark.parametrize(
    "text",
    [
        "job.state <> 1",
        "former_state in ({{ job.dead }}, 11)",
        "outcome = any ('{0,4}')",
        "%(to_state)s::smallint = 0",
        "(%(outcomes)s::smallint[])[width_bucket(id, %(ids)s::bigint[])] = 6",
        "set state = case when unmet > 0 then {{ job.blocked }} else 0 end",
    ],
)
def test_a_bare_state_number_is_recognized(text):
    assert _BARE_NUMBER.search(text)


def test_the_claim_order_is_computed_only_by_its_fragment():
    assert [name for name, text in SOURCES.items() if _CLAIM_ORDER_BY_HAND.search(text)] == []


def test_jobs_are_archived_only_by_the_fragment():
    assert [name for name, text in SOURCES.items() if "into pgbroker.archived_job" in text] == ["fragment archive_rows"]


def test_the_fragment_and_complete_job_write_every_column_of_the_archive(db):
    def inserted_columns(text):
        return sorted(re.findall(r"\w+", re.search(r"insert into pgbroker\.archived_job \(([^)]*)\)", text)[1]))

    with connection.cursor() as cursor:
        cursor.execute("select pg_get_functiondef('pgbroker.complete_job'::regproc)")
        (function,) = cursor.fetchone()
        cursor.execute("select * from pgbroker.archived_job limit 0")
        columns = sorted(column.name for column in cursor.description)

    assert inserted_columns(function) == inserted_columns(expand("{{ archive_rows }}")) == columns
