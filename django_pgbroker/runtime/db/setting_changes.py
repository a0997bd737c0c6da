"""Ask the server which settings of a session have changed, so that they can be undone and applied again."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

import psycopg
from psycopg import sql

from django_pgbroker.cursor_wrappers import COMMENTS
from django_pgbroker.runtime.db.local_settings import last_query
from django_pgbroker.store.gateway import run_directly

#: ``None`` stands for a setting's default.
type Settings = dict[str, str | None]

#: Asking takes a millisecond, so it only follows a query that can leave something in the session. Its job then stays
#: in that thread. The ORM's functions, which are in upper case and beside quoted names, change no setting.
_MAY_SET = re.compile(
    (
        rf"(?i:;{COMMENTS}(?:(?:re)?set\b(?!\s+local\b)|(?:do|call|create|declare|listen|prepare)\b)|set_config|into\s+temp)"
        r'|[a-z][0-9_"]*\s*\((?<!" \()|\A[^"(]*\([^"]*\Z'
    ).encode(),
    re.DOTALL,
)
#: Nor do the package's own statements.
_IS_OURS = re.compile(rb"\bpgbroker\.(?!tenant)")

#: PostgreSQL can't list custom settings, so every dotted word of such a query is tried.
_DOTTED = re.compile(rb"[A-Za-z_]\w{0,62}(?:\.[A-Za-z_]\w{0,62})+")

#: In the order of applying them. Each can take away the privilege to change those before it.
_IDENTITY = ("session_authorization", "role")

_READ = """
with known as materialized (select name, source from pg_catalog.pg_settings)
select name, current_setting(name) from known
where source = 'session' and name not in ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
union all
select name, current_setting(name, true) from unnest({}::text[]) as name
where name not in (select lower(name) from known)
"""


class SettingChanges:
    """The differences between one session and its state at login."""

    def __init__(self, raw: psycopg.Connection[Any]) -> None:
        self.may_have_changed = False
        #: The differences as last read or applied.
        self.current: Settings = {}
        self._words: set[str] = set()
        self._at_login = _read(raw, ())

    def note(self, cursor: psycopg.Cursor[Any]) -> None:
        """Call this for each result."""
        self.may_have_changed |= isinstance(cursor, psycopg.ServerCursor)
        if sent := last_query(cursor):
            self.note_query(sent)

    def note_query(self, sent: Any) -> None:
        if _MAY_SET.search(b";" + sent.query) and not _IS_OURS.search(sent.query):
            if not self.may_have_changed:
                self.may_have_changed, self._words = True, set()
            text = b" ".join([sent.query, *filter(None, sent.params or ())]).replace(b'"', b"")
            self._words.update(word.decode().lower() for word in _DOTTED.findall(text))

    def read(self, raw: psycopg.Connection[Any]) -> Settings:
        found = _read(raw, self._words | {name for name in self.current if "." in name})
        names = [*(name for name in {**self._at_login, **found} if name not in _IDENTITY), *_IDENTITY]
        self.current = {name: found.get(name) for name in names if found.get(name) != self._at_login.get(name)}
        self.may_have_changed = False
        return self.current

    def apply(self, raw: psycopg.Connection[Any], settings: Settings) -> None:
        if settings != self.current:
            _write(raw, settings)
            self.current = settings

    def undo(self, raw: psycopg.Connection[Any]) -> None:
        if self.current:
            identity = [name for name in _IDENTITY if not self.current.keys().isdisjoint(_IDENTITY)]
            _write(raw, {name: self._at_login.get(name) for name in (*identity, *self.current)})
            self.current = {}


def _read(raw: psycopg.Connection[Any], custom: Iterable[str]) -> Settings:
    rows = run_directly(raw, _READ.format(sql.quote([*custom, *_IDENTITY])))
    pairs = ((rows.get_value(row, 0), rows.get_value(row, 1)) for row in range(rows.ntuples))
    return {name.decode(): value.decode(errors="replace") for name, value in pairs if name and value is not None}


def _write(raw: psycopg.Connection[Any], settings: Mapping[str, str | None]) -> None:
    calls = (f"select set_config({sql.quote(name)}, {sql.quote(value)}, false)" for name, value in settings.items())
    run_directly(raw, "; ".join(calls))
