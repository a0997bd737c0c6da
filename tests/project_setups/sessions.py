"""Read the state of a database session, including the custom settings that ``pg_settings`` leaves out."""

import json
import re
from functools import cache
from pathlib import Path

import psycopg

import django_pgbroker

_STATE = """
select jsonb_strip_nulls(jsonb_build_object(
    'settings', (select jsonb_object_agg(name, setting) from pg_settings where source = 'session' and name <> all(%s)),
    'custom', (
        select jsonb_object_agg(name, current_setting(name, true)) from unnest(%s::text[]) as name
        where current_setting(name, true) <> ''
    ),
    'role', nullif(current_setting('role'), 'none'),
    'prepared', (select jsonb_agg(statement) from pg_prepared_statements where name <> ''),
    'channels', (select jsonb_agg(channel) from pg_listening_channels() as channel),
    'locks', (select jsonb_agg(objid) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid())
))::text
"""


@cache
def _list_custom_settings():
    """PostgreSQL can't list them, so take every string in the package that could be the name of one."""
    files = [path for path in Path(django_pgbroker.__file__).parent.rglob("*") if path.suffix in {".py", ".sql"}]
    return sorted({name for path in files for name in re.findall(r"['\"](pgbroker\.\w+)['\"]", path.read_text())})


def read_session(connection, ignored):
    """Return how a psycopg connection's session differs from a new one, apart from the ``ignored`` settings."""
    # A plain cursor, which neither the package nor a tool has wrapped.
    with psycopg.ClientCursor(connection) as cursor:
        return json.loads(cursor.execute(_STATE, [list(ignored), _list_custom_settings()]).fetchone()[0])
