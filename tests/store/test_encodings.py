"""Escaping agrees with PostgreSQL about every character of the encodings in which Python's codec doesn't."""

from types import SimpleNamespace

import pytest

from django_pgbroker.store.encoding import storable_text

IS_STORABLE = """
create function pg_temp.is_storable(value text, encoding name) returns boolean language plpgsql as $$
begin
    return convert_to(value, encoding) is not null;
exception when untranslatable_character then
    return false;
end $$
"""


@pytest.mark.parametrize("encoding", ["EUC_JP", "EUC_KR", "EUC_JIS_2004"])
def test_only_what_postgresql_rejects_is_escaped(gateway, encoding):
    database = SimpleNamespace(info=SimpleNamespace(parameter_status=lambda name: encoding))
    known = [each for each in map(chr, range(128, 0x30000)) if each.encode(encoding, "ignore")]
    stored = {each: storable_text(database, each) for each in known}

    with gateway.connection.transaction(force_rollback=True):
        gateway.connection.execute(IS_STORABLE)
        query = "select value from unnest(%s::text[]) as value where not pg_temp.is_storable(value, %s)"
        rows = gateway.connection.execute(query, [[*known, *stored.values()], encoding]).fetchall()
    rejected = {value for (value,) in rows}

    assert rejected.isdisjoint(stored.values())
    # Python can't decode the Hangul filler.
    assert {each for each in known if stored[each] != each} - {"\u3164"} == rejected
